//! The settings that result from all layers, and who said each.

use super::check;
use super::layers::{Assignment, Sources};
use super::origin::{Origin, Origins, Problems};
use super::otel::Otel;
use super::role::Role;
use super::settings::Settings;
use super::table::{self, SETTINGS};

/// What counts, and where it comes from.
#[derive(Clone, Debug)]
pub(crate) struct Effective {
    pub(crate) settings: Settings,
    /// A warning for each `OTEL_` variable that cannot be used.
    pub(crate) ignored: Vec<String>,
    origins: Origins,
}

impl Effective {
    /// Reads all layers.
    ///
    /// # Errors
    /// Everything that is wrong, at once.
    pub(crate) fn load(sources: &Sources) -> Result<Self, Problems> {
        let (effective, mut problems) = Self::read(sources);
        check::check_files(&effective.settings, &effective.origins, &mut problems);
        problems.or(effective)
    }

    /// Reads all layers, for a router if any of them has a setting of `[router]`. The file may be a pipe, and is read once.
    ///
    /// # Errors
    /// As [`Self::load`].
    pub(crate) fn load_either(sources: &Sources) -> Result<Self, Problems> {
        let mut problems = Problems::default();
        let assignments = sources.assignments(&mut problems);
        let is_router = assignments.iter().any(|one| !Role::Node.has_section_of(&one.key));
        let role = if is_router { Role::Router } else { sources.role };
        let (effective, mut problems) = Self::of(role, sources, assignments, problems);
        check::check_files(&effective.settings, &effective.origins, &mut problems);
        problems.or(effective)
    }

    /// Reads all layers for a node that runs. It has its certificates, and reads them again by itself.
    ///
    /// # Errors
    /// As [`Self::load`], but for certificates that cannot be used.
    pub(crate) fn load_again(sources: &Sources) -> Result<Self, Problems> {
        let (effective, problems) = Self::read(sources);
        problems.or(effective)
    }

    /// Reads all layers. A setting with a wrong value keeps the one before it.
    pub(crate) fn read(sources: &Sources) -> (Self, Problems) {
        let mut problems = Problems::default();
        let assignments = sources.assignments(&mut problems);
        Self::of(sources.role, sources, assignments, problems)
    }

    fn of(
        role: Role,
        sources: &Sources,
        assignments: Vec<Assignment>,
        mut problems: Problems,
    ) -> (Self, Problems) {
        let ignored = Otel::read(&sources.environment).warnings;
        let mut effective =
            Self { settings: Settings::of(role), ignored, origins: Origins::default() };
        for assignment in assignments {
            effective.assign(assignment, &mut problems);
        }
        effective.settings.choose_scheme_of_nodes();
        check::check(&effective.settings, &effective.origins, &mut problems);
        (effective, problems)
    }

    fn assign(&mut self, assignment: Assignment, problems: &mut Problems) {
        let Assignment { key, value, origin } = assignment;
        let Some(setting) = table::find(&key) else {
            let what = match nearest(&key) {
                Some(near) => format!("unknown setting; did you mean {near}?"),
                None => "unknown setting".into(),
            };
            return problems.add(origin, key, what);
        };
        let role = self.settings.role;
        if !role.has_section_of(&key) {
            // A router may share the environment of a node, as it does in the image.
            if role == Role::Node || !matches!(origin, Origin::Environment { .. }) {
                problems.add(origin, key, role.foreign());
            }
            return;
        }
        match (setting.set)(&mut self.settings, &value) {
            Ok(()) => {
                self.origins.0.insert(setting.key, origin);
            }
            Err(what) => problems.add(origin, key, what),
        }
    }

    /// Who said the value of a key.
    pub(crate) fn origin(&self, key: &str) -> Origin {
        self.origins.of(key)
    }

    /// A warning for each given setting that only a node uses.
    pub(crate) fn without_effect(&self) -> Vec<String> {
        let unused = self.origins.0.iter().filter(|(key, _)| !self.settings.role.uses(key));
        unused.map(|(key, origin)| format!("{key} ({origin}) has no effect on a router")).collect()
    }

    /// Every setting with its value and origin, by section.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (&'static str, serde_json::Value, Origin)> {
        SETTINGS.iter().filter(|setting| self.settings.role.uses(setting.key)).map(|setting| {
            let value = (setting.show)(&self.settings);
            (setting.key, value, self.origin(setting.key))
        })
    }
}

/// The known key that a mistyped one probably means: at most a third of it is different.
fn nearest(key: &str) -> Option<&'static str> {
    // No setting is nearly that long, and the comparison would be slow.
    if key.len() > 256 {
        return None;
    }
    let (section, name) = key.split_once('.').unwrap_or(("", key));
    let distance = |known: &str| {
        let (known_section, known_name) = known.split_once('.').unwrap_or(("", known));
        // The right name in a wrong section is the commonest slip of all.
        if known_name == name && !name.is_empty() {
            return usize::from(known_section != section);
        }
        strsim::levenshtein(key, known)
    };
    let best = SETTINGS.iter().map(|setting| (distance(setting.key), setting.key)).min()?;
    (best.0 <= key.chars().count() / 3).then_some(best.1)
}
