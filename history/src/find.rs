//! Finds a run by `latest`, an ID, the beginning of an ID, or a name.

use tenon_engine::RunId;

use crate::{Error, Result, Store, Summary};

/// Maximum number of run IDs to list in the error message for an ambiguous ID prefix.
const MAX_LISTED_IDS: usize = 5;

impl Store {
    /// Finds the run that `what` refers to. `what` is tried as the keyword `latest`, a full ID, a
    /// unique ID prefix (at least four characters), and finally a `name` or `namespace/name`. A
    /// name selects the newest run with that name.
    pub fn find(&self, what: &str) -> Result<Summary> {
        self.find_preferred(what, |_| true)
    }

    /// Finds a run like [`Store::find`], but favours runs that satisfy `is_preferred`. `latest`
    /// only considers such runs. If several runs have the same name, a preferred run wins.
    pub fn find_preferred(
        &self,
        what: &str,
        is_preferred: impl Fn(&Summary) -> bool,
    ) -> Result<Summary> {
        let ids = self.ids()?;
        if ids.is_empty() {
            return Err(Error::Empty(self.root().to_owned()));
        }
        if what == "latest" {
            let mut first_error = None;
            for id in ids {
                match self.summary(id) {
                    Ok(summary) if is_preferred(&summary) => return Ok(summary),
                    Ok(_) => {}
                    // An unreadable run may belong to another project.
                    Err(error) => first_error = first_error.or(Some(error)),
                }
            }
            return Err(first_error.unwrap_or_else(|| Error::NotFound(what.to_owned())));
        }
        let wanted = what.to_ascii_uppercase();
        if let Ok(id) = wanted.parse::<RunId>()
            && ids.contains(&id)
        {
            return self.summary(id);
        }
        let fitting: Vec<RunId> = if wanted.len() >= 4 {
            let begins = |id: &&RunId| id.to_string().starts_with(&wanted);
            ids.iter().filter(begins).copied().collect()
        } else {
            Vec::new()
        };
        if let [only] = fitting[..] {
            return self.summary(only);
        }
        let mut other = None;
        let named = ids.iter().filter_map(|id| self.summary(*id).ok()).find(|summary| {
            let is_named =
                summary.name == what || format!("{}/{}", summary.namespace, summary.name) == what;
            if is_named && other.is_none() {
                other = Some(summary.clone());
            }
            is_named && is_preferred(summary)
        });
        match named.or(other) {
            Some(summary) => Ok(summary),
            None if fitting.is_empty() => Err(Error::NotFound(what.to_owned())),
            None => Err(Error::Ambiguous {
                what: what.to_owned(),
                ids: fitting.iter().take(MAX_LISTED_IDS).map(RunId::to_string).collect(),
            }),
        }
    }
}
