//! The users who have tried in vain to turn on keyspace events. Programs such as Traefik ignore that error, and subscribe on another
//! connection, where they would wait for ever.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Tokens can name any number of users, so only the latest ones are kept.
const USERS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct DeniedEvents(Mutex<VecDeque<String>>);

impl DeniedEvents {
    pub(super) fn insert(&self, user: &str) {
        let mut users = self.users();
        users.retain(|known| known != user);
        users.push_front(user.to_owned());
        users.truncate(USERS_MAX);
    }

    pub(super) fn contains(&self, user: &str) -> bool {
        self.users().iter().any(|known| known == user)
    }

    fn users(&self) -> MutexGuard<'_, VecDeque<String>> {
        // The list is valid after each single change.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
