//! The table of problems, and the functions that find and accept risks. Python passes their facts as JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;

use pyo3::prelude::*;
use pythonize::pythonize;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::restore::ChangesFromPython;
use crate::base::error::{Error, Result};
use crate::base::problem::{ProblemId, Problems};
use crate::base::risk::Accepted;
use crate::commands::restore::{self, RewriteOptions};
use crate::commands::risks::{self, Changes, Effect, NewData, OldData};
use crate::member::Traces;

/// Returns the class of each problem by its id, and whether it can fail a run that is not strict.
#[pyfunction]
pub(super) fn problem_table(py: Python<'_>) -> PyResult<Bound<'_, PyAny>> {
    let table: BTreeMap<_, _> = ProblemId::ALL.iter().map(|id| (id.name(), (id.class(), id.fails()))).collect();
    Ok(pythonize(py, &table)?)
}

/// See [`Accepted::check`].
#[pyfunction]
pub(super) fn check_risks(problems: &str, accept: Vec<String>) -> Result<Problems> {
    Accepted::parse(accept)?.check(parse(problems)?)
}

#[derive(Deserialize)]
struct Facts {
    problems: Problems,
    new: NewData,
    old: Vec<OldData>,
}

/// See [`risks::find`]. With `changes`, a whole cluster is written, and otherwise keys.
#[pyfunction]
pub(super) fn find_risks(facts: &str, changes: Option<ChangesFromPython>) -> Result<Problems> {
    let Facts { problems, new, old } = parse(facts)?;
    let effect = changes.map_or(Effect::Keys, |changes| Effect::Cluster(Changes::from(&RewriteOptions::from(changes))));
    Ok(risks::find(problems, &new, &old, &effect))
}

/// Returns the [`Traces`] of a member as JSON.
#[pyfunction]
pub(super) fn read_traces(py: Python<'_>, data_dir: PathBuf) -> String {
    py.detach(|| serde_json::json!(Traces::read(&data_dir)).to_string())
}

/// See [`restore::raise_revision`].
#[pyfunction]
pub(super) fn raise_revision(seen: i64) -> i64 {
    restore::raise_revision(seen)
}

fn parse<T: DeserializeOwned>(json: &str) -> Result<T> {
    serde_json::from_str(json)
        .map_err(|error| Error::invalid_argument(format!("the facts of a risk are invalid: {error}")))
}
