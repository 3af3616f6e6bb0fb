//! The addresses of nodes, derived from their ids.

use std::fmt;
use std::str::FromStr;

use crate::endpoint::Endpoint;
use crate::error::Error;

const ID: &str = "{id}";

/// A `host:port` in which `{id}` stands for the id of a node, such as `{id}.internal:7400`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress(String);

impl NodeAddress {
    pub(crate) fn of(&self, id: &str) -> String {
        self.0.replace(ID, id)
    }
}

impl FromStr for NodeAddress {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let address = Self(text.to_owned());
        // The scheme is that of the given endpoints.
        if text.contains(ID) && !text.contains('/') && address.of("1").parse::<Endpoint>().is_ok() {
            return Ok(address);
        }
        let detail = "must be a host and a port with {id} for the node's id, such as {id}:7400";
        Err(Error::invalid(detail, false))
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_names_each_node_at_an_address_of_its_own() {
        assert_eq!("{id}.db:7400".parse::<NodeAddress>().unwrap().of("b"), "b.db:7400");
        for text in ["db:7400", "https://{id}:7400", "{id}:x", "{id} :1", "{id}.{zone}:1", ""] {
            assert!(text.parse::<NodeAddress>().is_err(), "{text:?}");
        }
    }
}
