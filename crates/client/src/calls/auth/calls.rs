//! The calls. All but `whoami` and `token` need the permission `auth`.

use http::{HeaderValue, Method};
use ringfort_retry::RetrySafety::{self, Idempotent, NotIdempotent};
use ringfort_types::Code;
use serde::Deserialize;
use serde_json::{Value, json};

use super::documents::{
    AccountChange, Confirmation, Grant, Identity, Receipt, Role, SigningKey, Token, User,
    UserChange, Users,
};
use crate::client::{Client, is_success};
use crate::encoding::call::Call;
use crate::encoding::wire;
use crate::error::Error;

impl Client {
    /// Returns the identity and the rights of this client.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn whoami(&self) -> Result<Identity, Error> {
        self.read_json("/v1/auth/whoami".into()).await
    }

    /// Returns a new token for the user of this client, which must have a password as its credentials.
    ///
    /// # Errors
    /// See [`Error`]. The code is `conflict` if authentication is off.
    pub async fn token(&self) -> Result<Token, Error> {
        let call = Call::new(Method::POST, "/v1/auth/token".into(), RetrySafety::Read);
        let answer = self.execute(&call, is_success).await?;
        // The parser's message may quote the token.
        self.decode(&call, &answer, |answer| {
            wire::json(&answer.body).map_err(|_| "token or expires_in is missing".into())
        })
    }

    /// Creates the user `root` with this password, and turns authentication on for the whole cluster.
    ///
    /// # Errors
    /// See [`Error`]. The code is `conflict` if it is on already, or if a node does not support it.
    pub async fn enable_auth(&self, root_password: &str) -> Result<Receipt, Error> {
        Ok(self.enable_auth_confirmed(root_password).await?.receipt)
    }

    /// Turns authentication on like [`Client::enable_auth`], and also tells whether the cluster's mirror lacks the change.
    ///
    /// # Errors
    /// As for [`Client::enable_auth`].
    pub async fn enable_auth_confirmed(&self, root_password: &str) -> Result<Confirmation, Error> {
        let call = Call::new(Method::POST, "/v1/auth/enable".into(), NotIdempotent);
        self.confirm_auth(with_body(call, &json!({ "password": root_password }))).await
    }

    /// Turns authentication off for the whole cluster.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn disable_auth(&self) -> Result<Receipt, Error> {
        self.change_auth(Call::new(Method::POST, "/v1/auth/disable".into(), Idempotent)).await
    }

    /// Returns all users.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn users(&self) -> Result<Users, Error> {
        self.read_json("/v1/auth/users".into()).await
    }

    /// Returns a user, if it exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn user(&self, name: &str) -> Result<Option<User>, Error> {
        optional(self.read_json(path("users", name)).await)
    }

    /// Creates or changes a user.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn put_user(&self, name: &str, change: &UserChange) -> Result<Receipt, Error> {
        Ok(self.change_accounts(AccountChange::PutUser(name, change)).await?.receipt)
    }

    /// Removes a user. The name `jwt:SUBJECT` bars that subject until the user is put again, also if no such user exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_user(&self, name: &str) -> Result<Receipt, Error> {
        Ok(self.change_accounts(AccountChange::DeleteUser(name)).await?.receipt)
    }

    /// Returns all roles.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn roles(&self) -> Result<Vec<Role>, Error> {
        #[derive(Deserialize)]
        struct List {
            roles: Vec<Role>,
        }

        Ok(self.read_json::<List>("/v1/auth/roles".into()).await?.roles)
    }

    /// Returns a role, if it exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn role(&self, name: &str) -> Result<Option<Role>, Error> {
        optional(self.read_json(path("roles", name)).await)
    }

    /// Creates a role, or replaces its grants.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn put_role(&self, name: &str, grants: &[Grant]) -> Result<Receipt, Error> {
        Ok(self.change_accounts(AccountChange::PutRole(name, grants)).await?.receipt)
    }

    /// Removes a role.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_role(&self, name: &str) -> Result<Receipt, Error> {
        Ok(self.change_accounts(AccountChange::DeleteRole(name)).await?.receipt)
    }

    /// Changes a user or a role like [`Client::put_user`] and its siblings, and also tells whether the cluster's mirror lacks the change.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn change_accounts(&self, change: AccountChange<'_>) -> Result<Confirmation, Error> {
        let put = |path, body: Value| with_body(Call::new(Method::PUT, path, Idempotent), &body);
        let delete = |path| Call::new(Method::DELETE, path, Idempotent);
        let call = match change {
            AccountChange::PutUser(name, change) => put(path("users", name), json!(change)),
            AccountChange::DeleteUser(name) => delete(path("users", name)),
            AccountChange::PutRole(name, grants) => {
                put(path("roles", name), json!({ "grants": grants }))
            }
            AccountChange::UpdateRole { read, grants } => put(
                path("roles", &read.name),
                json!({ "grants": grants, "if_grants": read.grants }),
            ),
            AccountChange::DeleteRole(name) => delete(path("roles", name)),
        };
        self.confirm_auth(call).await
    }

    /// Returns the keys whose tokens the cluster accepts.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn signing_keys(&self) -> Result<Vec<SigningKey>, Error> {
        #[derive(Deserialize)]
        struct List {
            keys: Vec<SigningKey>,
        }

        Ok(self.read_json::<List>("/v1/auth/keys".into()).await?.keys)
    }

    /// Makes all nodes sign with new keys. Earlier tokens stay valid.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn rotate_signing_keys(&self) -> Result<Receipt, Error> {
        self.change_auth(Call::new(Method::POST, "/v1/auth/keys".into(), NotIdempotent)).await
    }

    /// Removes a signing key, so that its tokens are refused.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_signing_key(&self, id: u64) -> Result<Receipt, Error> {
        self.change_auth(Call::new(Method::DELETE, format!("/v1/auth/keys/{id}"), Idempotent)).await
    }

    async fn change_auth(&self, call: Call) -> Result<Receipt, Error> {
        Ok(self.confirm_auth(call).await?.receipt)
    }

    async fn confirm_auth(&self, call: Call) -> Result<Confirmation, Error> {
        // The server waits for all nodes, which takes seconds if one has just died.
        let call = Call { bounded: true, is_slow: true, ..call };
        let answer = self.execute(&call, is_success).await?;
        let mut confirmation: Confirmation =
            self.decode(&call, &answer, |answer| wire::json(&answer.body))?;
        confirmation.receipt.may_be_repeated = answer.may_be_repeated;
        Ok(confirmation)
    }
}

fn path(collection: &str, name: &str) -> String {
    format!("/v1/auth/{collection}/{}", wire::encode_segment(name.as_bytes()))
}

fn with_body(mut call: Call, body: &Value) -> Call {
    call.body = body.to_string().into();
    call.header(http::header::CONTENT_TYPE, HeaderValue::from_static(wire::JSON))
}

fn optional<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.code() == Some(Code::KeyNotFound) => Ok(None),
        other => other.map(Some),
    }
}
