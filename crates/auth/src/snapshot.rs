//! Makes callers of verified credentials, with the accounts of one moment.

use std::sync::Arc;

use ringfort_request::{Principal, Refusal};

use crate::accounts::{Accounts, EXTERNAL};
use crate::caller::{Caller, CredentialKind, Via};
use crate::claims::Subject;
use crate::clock::unix_seconds;
use crate::credentials::unauthenticated;
use crate::forwarded::{self, Proof};

/// The accounts at one time.
pub(crate) struct Snapshot {
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) generation: u64,
}

impl Snapshot {
    /// A caller with these roles, or else with those of the user.
    pub(crate) fn caller(
        &self,
        name: &str,
        kind: CredentialKind,
        roles: Option<Vec<String>>,
    ) -> Caller {
        let user = self.accounts.users.get(name);
        let has_claimed_roles = roles.is_some();
        let mut roles = roles.or_else(|| Some(user?.roles.clone())).unwrap_or_default();
        roles.sort();
        roles.dedup();
        Caller {
            principal: Principal((!name.is_empty()).then(|| name.into())),
            kind,
            rights: Arc::new(self.accounts.rights(&roles)),
            roles: roles.into(),
            generation: self.generation,
            serial: user.map_or(0, |user| user.serial),
            old_use: None,
            key: None,
            via: None,
            has_claimed_roles,
            expires: None,
            certificates: Vec::new(),
        }
    }

    pub(crate) fn certified(&self, name: &str) -> Result<Caller, Refusal> {
        if name.starts_with(EXTERNAL) || !self.accounts.users.contains_key(name) {
            let detail =
                format!("the certificate names {name:?}, which is not a user of this cluster");
            return Err(unauthenticated(detail));
        }
        Ok(self.caller(name, CredentialKind::Certificate, None))
    }

    pub(crate) fn external(
        &self,
        Subject { name, roles, expires }: Subject,
    ) -> Result<Caller, Refusal> {
        if self.accounts.revoked.contains(&name) {
            return Err(unauthenticated(format!("the user {name} was removed")));
        }
        Ok(Caller { expires: Some(expires), ..self.caller(&name, CredentialKind::Jwt, roles) })
    }

    /// The caller that a router forwards. Without a header it is the router itself, which has an identity and no rights.
    pub(crate) fn of_router(&self, router: &str, header: Option<&[u8]>) -> Result<Caller, Refusal> {
        let Some(header) = header else {
            let own = self.caller(
                &format!("router:{router}"),
                CredentialKind::Certificate,
                Some(Vec::new()),
            );
            return Ok(Caller { via: Some(Via { address: None, knows_reads: true }), ..own });
        };
        let (name, kind, proof) = forwarded::parse(header).ok_or_else(|| {
            unauthenticated("the Authorization header of a router must be a forwarded user")
        })?;
        let is_claimed = kind == CredentialKind::Jwt && proof.has_claimed_roles;
        let caller = self.caller(&name, kind, is_claimed.then_some(proof.claimed_roles));
        let knows_reads = proof.reads == forwarded::reads_digest(&caller.rights);
        let via = Some(Via { address: proof.address.parse().ok(), knows_reads });
        let Proof { serial, key, expires, certificates, .. } = proof;
        let caller = Caller { serial, key, expires, certificates, via, ..caller };
        self.accounts.check_credentials(&caller)?;
        if has_expired(&caller) {
            return Err(unauthenticated("the token or the old password has expired"));
        }
        Ok(caller)
    }
}

pub(crate) fn has_expired(caller: &Caller) -> bool {
    caller.expires.is_some_and(|expires| expires <= unix_seconds())
}
