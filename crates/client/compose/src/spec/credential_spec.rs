//! `credential_spec`.

use super::files::{FileKind, name_in_cluster};
use super::service::Builder;
use crate::error::Result;
use crate::field::Field;

pub(super) fn credentials(builder: &mut Builder<'_>, value: &Field<'_>) -> Result<()> {
    for (kind, value) in value.map()? {
        let source = match kind {
            "config" => name_in_cluster(builder.context, FileKind::Config, &value.text()?, &value)?,
            "file" | "registry" => value.text()?,
            _ => return value.fail("unknown key"),
        };
        let spec = format!("{kind}://{source}");
        builder.flag("credential-spec", &spec);
        builder.args.container.credential_spec = Some(spec);
    }
    Ok(())
}
