//! A broker whose responses a test can replace.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use semel_kafka_wire::{
    ApiKey, Request, Response, SUPPORTED, decode_any, encode_response,
    messages::{
        ApiVersionsResponse, MetadataResponse, SaslHandshakeResponse, api_versions::ApiVersion,
        metadata::MetadataResponseBroker,
    },
};
use semel_model::{LeaderEpoch, TopicId};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use crate::kafka_client::{Cluster, Connection, Endpoint, Error, Target, connection::Stream};

pub(super) enum Action {
    Default,
    Respond(Box<Response>),
    /// Sends these bytes and closes the connection.
    Raw(&'static [u8]),
    Hang,
}

pub(super) fn respond(response: Response) -> Action {
    Action::Respond(Box::new(response))
}

type Script = Box<dyn FnMut(&Request) -> Action + Send>;

/// Broker 1 of the cluster `source`.
pub(super) struct MockBroker {
    pub(super) port: u16,
    script: Mutex<Script>,
    requests: Mutex<Vec<Request>>,
}

impl MockBroker {
    pub(super) async fn start(tls: Option<TlsAcceptor>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let broker = Arc::new(Self {
            port,
            script: Mutex::new(Box::new(|_| Action::Default)),
            requests: Mutex::default(),
        });
        let served = broker.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (broker, tls) = (served.clone(), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => broker.serve(tls.accept(stream).await?).await,
                        None => broker.serve(stream).await,
                    }
                });
            }
        });
        broker
    }

    pub(super) fn script(&self, script: impl FnMut(&Request) -> Action + Send + 'static) {
        *self.script.lock() = Box::new(script);
    }

    /// Replaces the response to the next request with this key.
    pub(super) fn once(&self, key: ApiKey, action: Action) {
        let mut action = Some(action);
        self.script(move |request| action.take_if(|_| request.key() == key).unwrap_or(Action::Default));
    }

    pub(super) fn received(&self, key: ApiKey) -> Vec<Request> {
        self.requests.lock().iter().filter(|request| request.key() == key).cloned().collect()
    }

    pub(super) fn endpoint(&self) -> Endpoint {
        Endpoint {
            bootstrap_servers: vec![format!("127.0.0.1:{}", self.port)],
            cluster_id: Some("source".into()),
            ..Endpoint::default()
        }
    }

    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        Cluster::new(self.endpoint()).connect(1).await
    }

    pub(super) fn metadata(&self) -> MetadataResponse {
        let broker = MetadataResponseBroker {
            node_id: 1,
            host: "127.0.0.1".into(),
            port: self.port.into(),
            rack: None,
        };
        MetadataResponse {
            brokers: vec![broker],
            cluster_id: Some("source".into()),
            controller_id: 1,
            ..Default::default()
        }
    }

    async fn serve(&self, mut stream: impl Stream) -> std::io::Result<()> {
        loop {
            let length = stream.read_u32().await? as usize;
            if length > 1 << 20 {
                return Ok(());
            }
            let mut frame = vec![0; length];
            stream.read_exact(&mut frame).await?;
            let (header, request) = decode_any(frame.into()).unwrap();
            let action = self.script.lock()(&request);
            self.requests.lock().push(request);
            let response = match (action, header.key) {
                (Action::Respond(response), _) => *response,
                (Action::Raw(bytes), _) => return stream.write_all(bytes).await,
                (Action::Hang, _) => std::future::pending().await,
                (_, ApiKey::ApiVersions) => versions(i16::MAX),
                (_, ApiKey::Metadata) => Response::Metadata(self.metadata()),
                (_, ApiKey::SaslHandshake) => Response::SaslHandshake(SaslHandshakeResponse::default()),
                _ => return Ok(()),
            };
            let frame = encode_response(header.correlation_id, header.version, &response).unwrap();
            stream.write_all(&frame.assemble(|_| Bytes::new()).unwrap()).await?;
        }
    }
}

/// Every API, up to version `max`.
pub(super) fn versions(max: i16) -> Response {
    let apis = SUPPORTED.iter().map(|api| ApiVersion {
        api_key: api.key.code(),
        min_version: 0,
        max_version: api.max.min(max),
    });
    Response::ApiVersions(ApiVersionsResponse { api_keys: apis.collect(), ..Default::default() })
}

pub(super) fn target(topic: &str, partition: i32) -> Target {
    let topic_id = TopicId::from_bytes([topic.as_bytes()[0]; 16]);
    Target { topic: topic.into(), topic_id, partition, leader: 1, leader_epoch: LeaderEpoch(7) }
}

/// Every secret in these tests contains `HUSH`.
#[track_caller]
pub(super) fn assert_fails<T>(result: Result<T, Error>, expected: &str) -> Error {
    let Err(error) = result else { panic!("no error with {expected:?}") };
    assert!(error.to_string().contains(expected), "{error} lacks {expected:?}");
    assert!(!format!("{error:?}").to_uppercase().contains("HUSH"), "{error:?}");
    error
}
