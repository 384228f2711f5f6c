//! Calls that a node makes to a public service on behalf of a client.
//!
//! The called node treats such a call as the client's own: its ACLs and quotas apply, and the audit log names it.

use std::{net::SocketAddr, sync::Arc};

use prost::Message as _;
use tonic::{
    Request, Status,
    codegen::http::HeaderMap,
    metadata::{MetadataMap, MetadataValue},
};

const HEADER: &str = "semel-on-behalf-of-bin";
/// The services that take such calls.
const SERVICES: [&str; 4] = [
    "/semel.v1.LogService/",
    "/semel.v1.GroupService/",
    "/semel.v1.TransactionService/",
    "/semel.jobs.v1.JobService/",
];

/// The client that a call is made for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delegation {
    /// Its user name.
    pub user: Arc<str>,
    /// Its address, for ACLs that name a host.
    pub host: Option<SocketAddr>,
    /// A transactional id that the node has made for it, and for which it needs no ACL.
    pub transactional_id: Option<Arc<str>>,
}

/// The header's value.
#[derive(prost::Message)]
struct Encoded {
    #[prost(string, tag = "1")]
    user: String,
    #[prost(string, optional, tag = "2")]
    host: Option<String>,
    #[prost(string, optional, tag = "3")]
    transactional_id: Option<String>,
}

impl Delegation {
    /// Makes a call the client's.
    pub fn attach<T>(&self, request: &mut Request<T>) {
        let encoded = Encoded {
            user: self.user.to_string(),
            host: self.host.map(|host| host.to_string()),
            transactional_id: self.transactional_id.as_deref().map(str::to_owned),
        };
        request.metadata_mut().insert_bin(HEADER, MetadataValue::from_bytes(&encoded.encode_to_vec()));
    }

    /// The transactional id that the sender of a call may write without an ACL.
    #[must_use]
    pub fn transactional_id_of<T>(request: &Request<T>) -> Option<Arc<str>> {
        request.extensions().get::<Self>()?.transactional_id.clone()
    }

    /// Reads it from the headers of a call. Only a node is to be believed: anybody can set a header.
    pub(super) fn claimed(path: &str, headers: &HeaderMap) -> Result<Option<Self>, Status> {
        let Some(value) = headers.get(HEADER) else { return Ok(None) };
        let decode = || {
            let alone = HeaderMap::from_iter([(HEADER.parse().ok()?, value.clone())]);
            let bytes = MetadataMap::from_headers(alone).get_bin(HEADER)?.to_bytes().ok()?;
            let Encoded { user, host, transactional_id } = Encoded::decode(bytes).ok()?;
            Some(Self {
                user: user.into(),
                host: host.map(|host| host.parse()).transpose().ok()?,
                transactional_id: transactional_id.map(Arc::from),
            })
        };
        // To ignore the header would give the call a node's rights.
        let is_taken = SERVICES.iter().any(|service| path.starts_with(service));
        let refusal = || Status::invalid_argument(format!("{HEADER} is malformed, or not for this service"));
        decode().filter(|_| is_taken).map(Some).ok_or_else(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCE: &str = "/semel.v1.LogService/Produce";

    #[test]
    fn a_delegation_arrives_whole_or_the_call_is_refused() {
        let sent = Delegation {
            user: "CN=ålice,O=shop".into(),
            host: Some("[::1]:4000".parse().unwrap()),
            transactional_id: Some("made".into()),
        };
        let mut request = Request::new(());
        sent.attach(&mut request);
        let mut headers = request.into_parts().0.into_headers();
        assert_eq!(Delegation::claimed(PRODUCE, &headers).unwrap(), Some(sent));
        assert!(Delegation::claimed("/semel.v1.AdminService/DeleteTopics", &headers).is_err());
        headers.insert(HEADER, "*".parse().unwrap());
        assert!(Delegation::claimed(PRODUCE, &headers).is_err());
        assert_eq!(Delegation::claimed(PRODUCE, &HeaderMap::new()).unwrap(), None);
    }
}
