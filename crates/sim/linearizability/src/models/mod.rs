//! Models of a register, of named and versioned objects, and of a set of names.

mod names;
mod objects;
mod register;

pub use names::{Names, NamesInput, NamesOutput};
pub use objects::{
    Knowledge, Object, Objects, ObjectsInput, ObjectsOutput, ObjectsState, ObservedObject,
    VersionWriters,
};
pub use register::{Register, RegisterInput, RegisterOutput};
