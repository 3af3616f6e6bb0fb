//! What a report says about versions and feature levels that are no longer served.

use ringfort_types::FeatureLevel;

use super::report::Report;

impl<Backups, Mirror> Report<Backups, Mirror> {
    /// Accepts the whole report of a supported version. The report of another version would be judged wrongly, because it lacks members.
    ///
    /// # Errors
    /// The report does not say where the catalog is.
    pub fn checked(self) -> Result<Self, String> {
        match self.catalog.voters.is_empty() {
            true => Err("it does not describe the catalog, so the server is older than version 0.4.0, or is not Ringfort. Use a client of the server's version until you have upgraded the cluster".into()),
            false => Ok(self),
        }
    }

    /// Why the responding node serves no clients, if its version needs a higher feature level than the cluster has.
    #[must_use]
    pub fn level_shortfall(&self) -> Option<String> {
        let (level, floor) = (self.upgrade.feature_level, FeatureLevel::FLOOR.0);
        // The version whose newest level is the floor still serves lower levels.
        (level < floor && floor < self.upgrade.newest_feature_level).then(|| {
            format!(
                "clients of {} wait until a majority of the nodes has raised the feature level from {level} to {floor}",
                self.answered_by
            )
        })
    }
}
