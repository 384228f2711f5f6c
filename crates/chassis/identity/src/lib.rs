//! Internal to Semel.
//! Who this node is and who calls it: the node identity, its certificates, and the caller of a request.

pub mod caller;
pub mod node;
pub mod tls;
