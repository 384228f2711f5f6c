//! Credentials by the names of their environment variables, from the environment or from a file.

use std::{collections::BTreeMap, fs::File, path::Path};

use crate::Error;

const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Credentials {
    values: BTreeMap<String, String>,
    is_file: bool,
}

pub(super) fn read(path: &Path) -> Result<String, Error> {
    let text = File::open(path).and_then(|file| semel_model::input::read_text(file, FILE_BYTES_MAX));
    text.map_err(|error| {
        Error::setting("credentials.file", format!("cannot read {}: {error}", path.display()))
    })
}

impl Credentials {
    /// `file` has lines of `NAME=VALUE`, as for a shell or in AWS's profiles. It replaces the environment, so that keys are not mixed.
    pub(super) fn new(file: Option<&str>, variables: &BTreeMap<String, String>) -> Self {
        let Some(text) = file else { return Self { values: variables.clone(), is_file: false } };
        let profile = variables.get("AWS_PROFILE").map_or("default", String::as_str);
        let (mut values, mut is_selected) = (BTreeMap::new(), true);
        for line in text.lines().map(str::trim) {
            if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                is_selected = section.trim() == profile;
            } else if let Some((name, value)) =
                line.trim_start_matches("export ").split_once('=').filter(|_| is_selected)
            {
                values.insert(
                    name.trim().to_ascii_uppercase(),
                    value.trim().trim_matches(['"', '\'']).to_owned(),
                );
            }
        }
        Self { values, is_file: true }
    }

    pub(super) fn get(&self, name: &str) -> Result<Option<&str>, Error> {
        match self.values.get(name).filter(|value| !value.is_empty()) {
            Some(value) if value.contains(char::is_control) => {
                Err(Error::new(format!("{name} contains a control character")))
            }
            value => Ok(value.map(String::as_str)),
        }
    }

    pub(super) fn key(&self, name: &str) -> Result<&str, Error> {
        self.get(name)?.ok_or_else(|| self.missing(name))
    }

    /// A variable that the platform sets for workload identity.
    pub(super) fn injected(&self, name: &str) -> Result<&str, Error> {
        self.get(name)?.ok_or_else(|| {
            Error::setting("authentication", format!("workload-identity requires the environment variable {name}: check the pod's service account"))
        })
    }

    pub(super) fn missing(&self, name: &str) -> Error {
        if self.is_file {
            return Error::setting("credentials.file", format!("the file does not set {name}"));
        }
        Error::new(format!(
            "the object store has no credentials: set the environment variable {name}, semel.object.store.credentials.file \
             or semel.object.store.authentication"
        ))
    }
}
