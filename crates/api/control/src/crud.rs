//! Create, read, update and remove operations that all kinds of object share. Those that need no
//! message type are in `control-base`.

pub use control_base::crud::*;

use crate::error::ControlError;

/// Requires a version and returns it.
///
/// # Errors
/// If the caller gave none.
pub fn version(given: Option<wire::api::Version>) -> Result<u64, ControlError> {
    given.map(|v| v.index).ok_or_else(|| {
        ControlError::Argument("the version of the object that was read is required".into())
    })
}

/// Requires a spec and reads it.
///
/// # Errors
/// If it is missing or a field cannot be read.
pub fn spec<A, D>(given: Option<A>) -> Result<D, ControlError>
where
    D: TryFrom<A>,
    wire::convert::ConvertError: From<D::Error>,
{
    let given = given.ok_or_else(|| ControlError::Argument("spec: is required".into()))?;
    let read = D::try_from(given).map_err(wire::convert::ConvertError::from);
    Ok(read.map_err(|e| e.inside("spec"))?)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cluster_state::{Draft, State};
    use types::entropy::SeededEntropy;
    use types::{Annotations, ConfigSpec, Timestamp};

    use super::*;
    use crate::config;

    #[test]
    fn new_objects_of_a_large_table_get_neighbouring_ids_and_those_of_a_small_one_do_not() {
        let (mut state, mut entropy) = (State::default(), SeededEntropy::new(1));
        let create = |number| {
            let spec = ConfigSpec {
                annotations: Annotations::named(format!("c{number}")),
                data: [1].into(),
                templating: None,
            };
            let mut draft = Draft::new(&state, Timestamp::ZERO);
            let id = config::create(&mut draft, spec, &mut entropy).unwrap().id;
            state = draft.finish().2;
            id.to_string()
        };
        let ids: Vec<_> = (0..NEIGHBOURS_FROM_ROWS + 2_000).map(create).collect();
        let beginnings = |ids: &[String], length| {
            let all: BTreeSet<_> = ids.iter().map(|id| &id[..length]).collect();
            all.len()
        };
        let (small, large) = ids.split_at(NEIGHBOURS_FROM_ROWS);
        assert!(beginnings(small, 2) > 200);
        assert!((4..=8).contains(&beginnings(large, 2)));
        assert_eq!(beginnings(&ids, 12), ids.len());
    }
}
