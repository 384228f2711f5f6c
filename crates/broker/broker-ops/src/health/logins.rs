//! Which of a broker's listeners need a login.
//!
//! Brokers report it in the headers of a probe's response: a new field would change a released struct.

use tonic::metadata::{MetadataMap, MetadataValue};

const CONFIGURED: &str = "semel-logins-configured";
const OPEN_LISTENER: &str = "semel-open-listener";

/// The logins of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerLogins {
    /// Whether a Kafka listener or gRPC asks for a login.
    pub are_configured: bool,
    /// The listeners that serve clients without one. gRPC is `GRPC`.
    pub open: Vec<String>,
}

impl ListenerLogins {
    pub(crate) fn to_headers(&self) -> MetadataMap {
        let mut headers = MetadataMap::new();
        if self.are_configured {
            headers.insert(CONFIGURED, MetadataValue::from_static("true"));
        }
        for name in self.open.iter().filter_map(|name| name.parse().ok()) {
            headers.append(OPEN_LISTENER, name);
        }
        headers
    }

    pub(crate) fn from_headers(headers: &MetadataMap) -> Self {
        let open = headers.get_all(OPEN_LISTENER).into_iter().filter_map(|name| name.to_str().ok());
        Self { are_configured: headers.contains_key(CONFIGURED), open: open.map(str::to_owned).collect() }
    }
}
