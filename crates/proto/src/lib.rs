//! The protocol between nodes: the protobuf schema, the code that `cargo xtask proto` generates from it, and the conversion
//! between its messages and the types of the other crates.
//!
//! ```text
//!   raft::Message, ForwardedRequest, ForwardedResponse ── into ──▶ peer::Frame ── put_frame ──▶ bytes
//!                                                    ◀─ TryFrom ─             ◀─ decode_frame, take_frame ─
//! ```
//!
//! Keys, values and payloads are slices of the buffer from which a frame was decoded, not copies. `docs/formats/peer.md` describes
//! the bytes.
//!
//! # Invariants
//!
//! - **Untrusted input.** Decoding never panics. Malformed messages are refused with the name of the field ([`DecodeError`]). The
//!   memory that a frame occupies is limited before it is decoded, relative to its length.
//! - **Size.** A frame has at most [`FRAME_BYTES_MAX`] bytes. Nodes admit only requests that fit, so encoding fails only for a
//!   frame that is too long.
//! - **Compatibility.** The numbers and types of fields never change, so nodes of different versions understand each other.
//!   Unknown fields are ignored.
//! - **One replica, one node.** Raft messages name the replicas of their sender and receiver, and a replica's id contains its
//!   node. A receiver accepts a message only from the node of the sending replica.
//! - **One hop.** A forwarded request is answered by the node that receives it, or refused with the leader that this node knows.
//!   It is never forwarded again.
//!
//! Not included: connections, handshakes, and the reaction to messages.

mod consensus;
mod divide;
mod error;
mod frame;
mod generated;
mod id;
mod listing;
mod operation;
mod refusal;
mod request;
mod request_id;
mod response;
mod shard_answer;
mod shard_keys;
mod stages;
mod stream;
mod txn;
mod weight;

pub use error::{DecodeError, Reason};
pub use frame::{
    FRAME_BYTES_MAX, FrameError, MESSAGE_BYTES_MAX, PREFIX_BYTES, PROTOCOL, decode_frame,
    decode_message, put_frame, take_frame,
};
pub use generated::{cluster, peer};
pub use id::{id_of_wire, id_to_wire, number_of_wire};
pub use request::ForwardedRequest;
pub use request_id::RequestId;
pub use response::{ForwardResult, ForwardedResponse};
pub use shard_keys::ShardKeys;
pub use stream::{OpenStream, ProducerId, StreamId, StreamMessage};
