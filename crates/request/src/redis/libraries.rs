//! The libraries of Redis functions, as they are stored and as they travel. `docs/formats/redis.md` describes the bytes.

use bytes::Bytes;

/// The most bytes in the texts of all libraries, and in their [`LibraryIndex`].
pub const LIBRARY_TEXT_BYTES_MAX: usize = 2 << 20;
pub const LIBRARY_INDEX_BYTES_MAX: usize = 256 << 10;

/// Describes all libraries, in the order of their names.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LibraryIndex {
    #[prost(message, repeated, tag = 1)]
    pub libraries: Vec<LibraryEntry>,
}

/// A library without its text.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LibraryEntry {
    #[prost(bytes = "bytes", tag = 1)]
    pub name: Bytes,
    /// The SHA-1 of the text, in hexadecimal digits.
    #[prost(bytes = "bytes", tag = 2)]
    pub digest: Bytes,
    #[prost(uint64, tag = 3)]
    pub text_bytes: u64,
    #[prost(message, repeated, tag = 4)]
    pub functions: Vec<FunctionEntry>,
}

/// What a library has registered for one function.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FunctionEntry {
    #[prost(bytes = "bytes", tag = 1)]
    pub name: Bytes,
    #[prost(bytes = "bytes", optional, tag = 2)]
    pub description: Option<Bytes>,
    /// One bit for each flag, such as `no-writes`.
    #[prost(uint32, tag = 3)]
    pub flags: u32,
}

/// A library on its way to the leader that runs one of its functions.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Library {
    /// The SHA-1 of the text, which the leader of the libraries has verified.
    #[prost(bytes = "bytes", tag = 1)]
    pub digest: Bytes,
    #[prost(bytes = "bytes", tag = 2)]
    pub text: Bytes,
    /// The names of the functions in lower case, separated by spaces.
    #[prost(bytes = "bytes", tag = 3)]
    pub functions: Bytes,
}

impl Library {
    /// The names of the functions, in lower case.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.functions.split(|byte| *byte == b' ')
    }

    /// The approximate memory of the library, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + self.text.len() + self.functions.len()
    }
}

/// The answer to a connection that looks functions up.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct FoundLibraries {
    /// Identifies the content of all libraries. Empty: there is no library.
    #[prost(bytes = "bytes", tag = 1)]
    pub stamp: Bytes,
    /// The libraries with those functions, unless the connection has sent the present stamp.
    #[prost(message, repeated, tag = 2)]
    pub libraries: Vec<Library>,
    /// A [`Revocation`] is under way, so the answer serves only the calls that have arrived before the lookup.
    #[prost(bool, tag = 3)]
    pub is_revoking: bool,
}

/// What a request says about the libraries, besides their texts.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LibraryNote {
    /// The stamp of the libraries that the programs call.
    #[prost(bytes = "bytes", tag = 1)]
    pub stamp: Bytes,
    /// The request carries no library, so the leader has to know the libraries with that stamp.
    #[prost(bool, tag = 2)]
    pub omits_texts: bool,
    /// The stamp is from an earlier lookup, and holds only while the leader has this epoch. 0: the calls have had their own lookup.
    #[prost(fixed64, tag = 3)]
    pub epoch: u64,
    /// The leader has to end its epoch. Such a request has no programs.
    #[prost(bool, tag = 4)]
    pub revokes: bool,
    /// The [`Revocation::token`] of a revocation that all leaders have confirmed, or 0.
    #[prost(fixed64, tag = 5)]
    pub token: u64,
}

/// Before a library is replaced or deleted, the leader of each of these databases has to end its epoch.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Revocation {
    #[prost(fixed64, tag = 1)]
    pub token: u64,
    /// One database of each shard.
    #[prost(uint32, repeated, tag = 2)]
    pub databases: Vec<u32>,
}
