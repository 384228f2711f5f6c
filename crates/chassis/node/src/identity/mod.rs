//! Internal to Semel.
//! Who this node is and who calls it: the node identity, its certificates, the caller of a request, and users' passwords.

pub mod caller;
pub mod node;
pub mod passwords;
pub mod tls;
pub mod workers;
