//! Finds the tables of a store at start, and removes those that are left over.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringfort_types::GroupId;

use super::TableEngine;
use super::errors::engine_error;
use super::store::Files;
use crate::store::{EngineError, Generation, Retention};
use crate::tables::{TableError, Tables, TablesId};

impl TableEngine {
    /// The tables that an open store uses.
    pub(super) fn open_tables(&self, group: GroupId) -> Option<Generation> {
        let tables = self.stores.get(&group).and_then(|store| store.tables.as_ref());
        tables.map(|(id, _)| id.created)
    }

    /// Removes the tables of these groups that are not retained. Returns their number.
    pub(super) fn remove_unretained(
        &mut self,
        groups: &BTreeMap<GroupId, Retention>,
    ) -> Result<usize, EngineError> {
        let mut removed = 0;
        for (group, retention) in groups {
            let Retention::Only(generation) = retention else { continue };
            let open = self.open_tables(*group);
            let Some(files) = self.files.get_mut(group) else { continue };
            // Generation 0 has no tables.
            let open = open.filter(|_| *generation > Generation(0));
            let kept = open.or_else(|| files.containing(*generation));
            let unused: Vec<_> = files.all().filter(|created| kept != Some(*created)).collect();
            for created in unused {
                let id = TablesId { group: *group, created };
                let result = self.options.tables.remove(id);
                result.map_err(|error| engine_error(id, error))?;
                files.remove(created);
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Opens the tables that contain a generation: among those of the group, the ones with the oldest
    /// state that is not older. Newer ones are those of a snapshot whose installation was not recorded.
    pub(super) fn find_tables(
        &self,
        group: GroupId,
        generation: Generation,
    ) -> Result<(TablesId, Arc<dyn Tables>), EngineError> {
        let mut found: Option<(TablesId, Arc<dyn Tables>)> = None;
        let mut refused = None;
        for created in self.files.get(&group).into_iter().flat_map(Files::all) {
            let id = TablesId { group, created };
            let tables = match self.options.tables.open(id) {
                Ok(tables) => tables,
                Err(error) => {
                    refused = Some((id, error));
                    continue;
                }
            };
            let contained = tables.state().generation;
            let best = found.as_ref().map(|(_, tables)| tables.state().generation);
            if contained >= generation && best.is_none_or(|best| contained < best) {
                found = Some((id, tables));
            }
        }
        match (found, refused) {
            (Some((id, tables)), None) => Ok((id, tables)),
            (Some((id, tables)), _) if tables.state().generation == generation => Ok((id, tables)),
            (_, Some((id, error))) => Err(engine_error(id, error)),
            (None, None) => {
                let reason = format!(
                    "the log refers to generation {}, but no tables contain it",
                    generation.0
                );
                let id = TablesId { group, created: generation };
                Err(engine_error(id, TableError::Damaged(reason)))
            }
        }
    }
}
