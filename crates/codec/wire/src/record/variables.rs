//! The stored form of the variables of a project.

use bytes::Bytes;
use types::id::VariablesId;
use types::variables::{ProjectVariables, Variable};
use types::{Annotations, SecretBytes, Timestamp};

use crate::record::field::{Result, id, id_bytes, meta, read_meta};
use crate::swarm::v1;

pub(crate) fn write(row: &ProjectVariables) -> v1::VariablesRecord {
    let variable = |(name, variable): (&String, &Variable)| v1::VariableRecord {
        name: name.clone(),
        value: Bytes::copy_from_slice(variable.value.expose()),
        changed_at_ns: variable.changed_at.0,
        changed_by: variable.changed_by.clone(),
        is_confined: variable.is_confined,
    };
    v1::VariablesRecord {
        id: id_bytes(row.id.to_bytes()),
        meta: meta(&row.meta),
        project: row.annotations.name.clone(),
        variables: row.values.iter().map(variable).collect(),
    }
}

pub(crate) fn read(record: v1::VariablesRecord) -> Result<ProjectVariables> {
    let entry = |record: v1::VariableRecord| {
        let variable = Variable {
            value: SecretBytes::new(&record.value[..]),
            changed_at: Timestamp(record.changed_at_ns),
            changed_by: record.changed_by,
            is_confined: record.is_confined,
        };
        (record.name, variable)
    };
    Ok(ProjectVariables {
        id: id("id", &record.id, VariablesId::from_bytes)?,
        meta: read_meta(record.meta)?,
        annotations: Annotations::named(record.project),
        values: record.variables.into_iter().map(entry).collect(),
    })
}
