//! Users, roles, tokens and signing keys: the routes of `/v1/auth`.

mod calls;
mod documents;

pub use documents::{
    AccountChange, Confirmation, Grant, Identity, OldPassword, Receipt, Role, SigningKey, Token,
    User, UserChange, Users,
};
