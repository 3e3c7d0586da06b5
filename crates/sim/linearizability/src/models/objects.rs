//! Named objects with IDs and versions, and optimistic concurrency for updates.
//!
//! The cluster assigns IDs and versions, so they are unknown after a call without a response. The
//! state records what is known ([`Knowledge`]) until a later response names them. The versions of a
//! name only increase, even across a removal.

use std::collections::BTreeSet;

use crate::{Model, Operation};

/// An initially empty collection of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Objects {
    /// Who raises versions.
    pub version_writers: VersionWriters,
}

/// Who raises the versions of objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionWriters {
    /// Only the operations of the history.
    OnlyClients,
    /// The cluster also raises versions, at any time and without changing the value. A rejection
    /// for a stale version is then always valid.
    ClusterToo,
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectsInput {
    /// Creates an object.
    Create {
        /// Its name.
        name: String,
        /// Its value.
        value: String,
    },
    /// Updates an object.
    Update {
        /// Its name, which is the key and is not sent.
        name: String,
        /// Its id.
        id: String,
        /// The version it must have.
        expected: u64,
        /// The new value.
        value: String,
    },
    /// Removes an object.
    Remove {
        /// Its name, which is the key and is not sent.
        name: String,
        /// Its id.
        id: String,
    },
    /// Reads an object by name.
    Read {
        /// The name.
        name: String,
    },
}

/// A response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObjectsOutput {
    /// The object was created or updated.
    Stored {
        /// Its id.
        id: String,
        /// Its version now.
        version: u64,
    },
    /// The object was removed.
    Removed,
    /// The name is taken.
    Taken,
    /// The object has a different version.
    Stale,
    /// There is no object with this id.
    Missing,
    /// The object with the name, if any.
    Found(Option<ObservedObject>),
}

/// An object as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedObject {
    /// Id.
    pub id: String,
    /// Version.
    pub version: u64,
    /// Value.
    pub value: String,
}

/// Partial knowledge of a value.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Knowledge<T: Ord> {
    /// The value is known.
    Known(T),
    /// These values are ruled out.
    Not(BTreeSet<T>),
}

/// An object in the model's state.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// Its id.
    pub id: Knowledge<String>,
    /// Its version, which is always unknown with [`VersionWriters::ClusterToo`].
    pub version: Knowledge<u64>,
    /// Its value.
    pub value: String,
}

/// The state of one name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ObjectsState {
    /// The object that has this name, if any.
    pub object: Option<Object>,
    /// The highest version that was seen.
    pub floor: u64,
}

// === impl Knowledge ===

impl<T: Ord + Clone> Knowledge<T> {
    fn open() -> Self {
        Self::Not(BTreeSet::new())
    }

    fn may_be(&self, value: &T) -> bool {
        match self {
            Self::Known(known) => known == value,
            Self::Not(others) => !others.contains(value),
        }
    }

    /// Rules out a value. Returns `None` if it is known to be the actual one.
    fn but_not(&self, value: &T) -> Option<Self> {
        match self {
            Self::Known(known) => (known != value).then(|| self.clone()),
            Self::Not(others) => {
                let mut others = others.clone();
                others.insert(value.clone());
                Some(Self::Not(others))
            }
        }
    }
}

// === impl ObjectsState ===

impl ObjectsState {
    /// Returns a state whose object has a known ID and version.
    fn stored(id: &str, version: u64, value: &str, touch: VersionWriters) -> Self {
        let version_fact = match touch {
            VersionWriters::OnlyClients => Knowledge::Known(version),
            VersionWriters::ClusterToo => Knowledge::open(),
        };
        Self {
            object: Some(Object {
                id: Knowledge::Known(id.to_owned()),
                version: version_fact,
                value: value.to_owned(),
            }),
            floor: version,
        }
    }

    fn removed(&self) -> Self {
        Self { object: None, floor: self.floor }
    }
}

// === impl Objects ===

impl Objects {
    /// Whether the object may have this version.
    fn has_version(self, state: &ObjectsState, object: &Object, version: u64) -> bool {
        match (self.version_writers, &object.version) {
            (VersionWriters::ClusterToo, _) => version >= state.floor,
            (VersionWriters::OnlyClients, Knowledge::Known(known)) => *known == version,
            (VersionWriters::OnlyClients, open) => version > state.floor && open.may_be(&version),
        }
    }

    fn create(
        self,
        state: &ObjectsState,
        value: &str,
        output: Option<&ObjectsOutput>,
    ) -> Option<ObjectsState> {
        if state.object.is_some() {
            return (output == Some(&ObjectsOutput::Taken)).then(|| state.clone());
        }
        match output {
            Some(ObjectsOutput::Stored { id, version }) => (*version > state.floor)
                .then(|| ObjectsState::stored(id, *version, value, self.version_writers)),
            None => Some(ObjectsState {
                object: Some(Object {
                    id: Knowledge::open(),
                    version: Knowledge::open(),
                    value: value.to_owned(),
                }),
                floor: state.floor,
            }),
            Some(_) => None,
        }
    }

    fn update(
        self,
        state: &ObjectsState,
        (id, expected, value): (&String, u64, &str),
        output: Option<&ObjectsOutput>,
    ) -> Option<ObjectsState> {
        if output == Some(&ObjectsOutput::Missing) {
            return Self::missing(state, id);
        }
        let object = state.object.as_ref().filter(|o| o.id.may_be(id))?;
        if output == Some(&ObjectsOutput::Stale) {
            return self.stale(state, object, id, expected);
        }
        if !self.has_version(state, object, expected) {
            return None;
        }
        match output {
            Some(ObjectsOutput::Stored { id: same, version }) => (same == id
                && *version > expected)
                .then(|| ObjectsState::stored(id, *version, value, self.version_writers)),
            None => Some(ObjectsState {
                object: Some(Object {
                    id: Knowledge::Known(id.clone()),
                    version: Knowledge::open(),
                    value: value.to_owned(),
                }),
                floor: match self.version_writers {
                    VersionWriters::OnlyClients => expected,
                    VersionWriters::ClusterToo => expected + 1,
                },
            }),
            Some(_) => None,
        }
    }

    /// Returns the state after an update was rejected for a stale version.
    fn stale(
        self,
        state: &ObjectsState,
        object: &Object,
        id: &str,
        expected: u64,
    ) -> Option<ObjectsState> {
        let version = match self.version_writers {
            VersionWriters::OnlyClients => object.version.but_not(&expected)?,
            VersionWriters::ClusterToo => Knowledge::open(),
        };
        Some(ObjectsState {
            object: Some(Object {
                id: Knowledge::Known(id.to_owned()),
                version,
                value: object.value.clone(),
            }),
            floor: state.floor,
        })
    }

    /// Returns the state after an ID was not found: the name is free, or has a different ID.
    fn missing(state: &ObjectsState, id: &String) -> Option<ObjectsState> {
        let Some(object) = &state.object else {
            return Some(state.clone());
        };
        let other = object.id.but_not(id)?;
        Some(ObjectsState {
            object: Some(Object { id: other, ..object.clone() }),
            floor: state.floor,
        })
    }

    fn remove(
        state: &ObjectsState,
        id: &String,
        output: Option<&ObjectsOutput>,
    ) -> Option<ObjectsState> {
        match output {
            Some(ObjectsOutput::Missing) => Self::missing(state, id),
            Some(ObjectsOutput::Removed) | None => {
                let object = state.object.as_ref()?;
                object.id.may_be(id).then(|| state.removed())
            }
            Some(_) => None,
        }
    }

    fn read(self, state: &ObjectsState, found: Option<&ObservedObject>) -> Option<ObjectsState> {
        let (object, seen) = match (&state.object, found) {
            (None, None) => return Some(state.clone()),
            (Some(object), Some(seen)) => (object, seen),
            _ => return None,
        };
        let same = object.id.may_be(&seen.id)
            && object.value == seen.value
            && self.has_version(state, object, seen.version);
        same.then(|| {
            ObjectsState::stored(&seen.id, seen.version, &seen.value, self.version_writers)
        })
    }
}

impl Model for Objects {
    type Key = String;
    type Input = ObjectsInput;
    type Output = ObjectsOutput;
    type State = ObjectsState;

    fn key(&self, input: &ObjectsInput) -> String {
        let (ObjectsInput::Create { name, .. }
        | ObjectsInput::Update { name, .. }
        | ObjectsInput::Remove { name, .. }
        | ObjectsInput::Read { name }) = input;
        name.clone()
    }

    fn initial(&self) -> ObjectsState {
        ObjectsState::default()
    }

    fn step(
        &self,
        state: &ObjectsState,
        input: &ObjectsInput,
        output: Option<&ObjectsOutput>,
    ) -> Option<ObjectsState> {
        match input {
            ObjectsInput::Create { value, .. } => self.create(state, value, output),
            ObjectsInput::Update { id, expected, value, .. } => {
                self.update(state, (id, *expected, value), output)
            }
            ObjectsInput::Remove { id, .. } => Self::remove(state, id, output),
            ObjectsInput::Read { .. } => match output {
                Some(ObjectsOutput::Found(found)) => self.read(state, found.as_ref()),
                _ => None,
            },
        }
    }

    fn only_reads(&self, input: &ObjectsInput) -> bool {
        matches!(input, ObjectsInput::Read { .. })
    }

    fn describe(&self, operation: &Operation<ObjectsInput, ObjectsOutput>) -> String {
        let asked = match &operation.input {
            ObjectsInput::Create { name, value } => format!("create {name} = {value}"),
            ObjectsInput::Update { name, id, expected, value } => {
                format!("update {name} ({id}) at version {expected} to {value}")
            }
            ObjectsInput::Remove { name, id } => format!("remove {name} ({id})"),
            ObjectsInput::Read { name } => format!("read {name}"),
        };
        let answered = operation.output().map_or("unknown".to_owned(), describe_output);
        format!("{asked}: {answered}")
    }

    fn describe_state(&self, state: &ObjectsState) -> String {
        let Some(object) = &state.object else {
            return format!("nothing (versions up to {} were seen)", state.floor);
        };
        let id = match &object.id {
            Knowledge::Known(id) => id.clone(),
            Knowledge::Not(_) => "of unknown id".to_owned(),
        };
        let version = match &object.version {
            Knowledge::Known(version) => version.to_string(),
            Knowledge::Not(_) => format!("not told, {} was seen before", state.floor),
        };
        format!("{} ({id}, version {version})", object.value)
    }
}

fn describe_output(output: &ObjectsOutput) -> String {
    match output {
        ObjectsOutput::Stored { id, version } => format!("{id} is at version {version}"),
        ObjectsOutput::Removed => "removed".to_owned(),
        ObjectsOutput::Taken => "refused, the name is taken".to_owned(),
        ObjectsOutput::Stale => "refused, it has another version".to_owned(),
        ObjectsOutput::Missing => "refused, there is no such object".to_owned(),
        ObjectsOutput::Found(None) => "nothing".to_owned(),
        ObjectsOutput::Found(Some(seen)) => {
            format!("{} ({}, version {})", seen.value, seen.id, seen.version)
        }
    }
}
