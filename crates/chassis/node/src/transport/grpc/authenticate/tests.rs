use std::{
    future::poll_fn,
    pin::Pin,
    sync::atomic::{AtomicUsize, Ordering},
};

use futures::future::join_all;
use http_body::{Body as _, Frame};
use semel_proto::internal::v1::{
    VerifyLoginRequest, VerifyLoginResponse,
    verify_login_request::Credential::{Authorization, CertificateSubject},
    verify_login_response::{self as response, Outcome},
};
use tonic::{Code, codegen::Bytes};

use super::*;
use crate::identity::node::Transport;

const SECRET: &str = "the secret of the cluster";
const INTERNAL: &str = "/semel.internal.v1.RaftService/Step";
const PUBLIC: &str = "/semel.v1.LogService/Fetch";

/// Takes `SCRAM-… NAME` and certificates at their word. `brief` is logged in for 200 ms; `late` cannot be verified.
#[derive(Default)]
struct Verifier {
    calls: AtomicUsize,
    takes_anonymous: bool,
}

#[tonic::async_trait]
impl LoginVerifier for Verifier {
    async fn verify(&self, request: VerifyLoginRequest) -> Result<VerifyLoginResponse, Status> {
        self.calls.fetch_add(1, Ordering::Relaxed);
        tokio::task::yield_now().await;
        let is_guess =
            matches!(&request.credential, Some(Authorization(header)) if header.starts_with("Basic"));
        let delay_ms = if is_guess { 500 } else { 0 };
        let user = match request.credential {
            Some(Authorization(header)) => header.strip_prefix("SCRAM-SHA-256 ").map(str::to_owned),
            Some(CertificateSubject(subject)) => Some(subject),
            None => self.takes_anonymous.then(|| ANONYMOUS.to_owned()),
        };
        let outcome = match user {
            Some(user) if user == "late" => return Err(Status::unavailable("no broker")),
            Some(user) => {
                Outcome::Login(response::Login { lifetime_ms: (user == "brief").then_some(200), user })
            }
            None => Outcome::Refusal(response::Refusal { delay_ms, ..Default::default() }),
        };
        Ok(VerifyLoginResponse { outcome: Some(outcome) })
    }
}

/// A stream that never has anything.
struct Silent;

impl http_body::Body for Silent {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Poll::Pending
    }
}

/// One connection to a server whose response has the caller, and the request's body in a `Mutex`, as extensions.
struct Connection {
    identity: &'static Identity,
    verifier: Option<Arc<Verifier>>,
    peer: Peer,
}

type Kept = Arc<parking_lot::Mutex<Body>>;

impl Connection {
    fn new(identity: Identity, subject: Option<&str>) -> Self {
        let peer = Peer::new(([127, 0, 0, 1], 1).into(), None, Default::default());
        peer.greeted(|| Handshake {
            is_confidential: subject.is_some(),
            subject: subject.map(str::to_owned),
        });
        Self { identity: Box::leak(Box::new(identity)), verifier: Some(Arc::default()), peer }
    }

    async fn call(&self, path: &str, header: Option<(&str, &str)>) -> Response<Body> {
        let inner = tower::service_fn(|request: Request<Body>| async move {
            assert!(request.headers().is_empty());
            let mut response = Response::new(Body::new(Silent));
            response.extensions_mut().insert(request.extensions().get::<Caller>().unwrap().clone());
            response.extensions_mut().insert(Kept::new(request.into_body().into()));
            Ok::<_, Infallible>(response)
        });
        let verifier = self.verifier.clone().map(|verifier| verifier as Arc<dyn LoginVerifier>);
        let request = Request::builder().uri(path).extension(self.peer.clone());
        let request = header.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let mut layer = Authenticate { inner, identity: self.identity, verifier };
        layer.call(request.body(Body::new(Silent)).unwrap()).await.unwrap()
    }

    /// `node`, a user's name, or the code of the refusal.
    async fn caller(&self, path: &str, header: Option<(&str, &str)>) -> String {
        let response = self.call(path, header).await;
        match response.extensions().get() {
            Some(Caller::Node) => "node".to_owned(),
            Some(Caller::User(name)) => name.to_string(),
            None => format!("{:?}", Status::from_header_map(response.headers()).unwrap().code()),
        }
    }

    /// At a service for nodes and at one for clients.
    async fn callers(&self, header: Option<(&str, &str)>) -> String {
        join_all([INTERNAL, PUBLIC].map(|path| self.caller(path, header))).await.join(" ")
    }

    fn verifications(&self) -> usize {
        self.verifier.as_ref().unwrap().calls.load(Ordering::Relaxed)
    }
}

fn login(header: &str) -> Option<(&str, &str)> {
    Some(("authorization", header))
}

fn closed(secret: &str, transport: Transport) -> Identity {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, secret).unwrap();
    Identity::unchecked(file.path(), "CN=node", transport).unwrap()
}

fn logging(transport: Transport) -> Identity {
    let mut identity = closed(SECRET, transport);
    identity.only_logs = true;
    identity
}

#[tokio::test]
async fn a_closed_node_tells_nodes_from_clients_and_strangers() {
    let [right, wrong] =
        [SECRET, "another cluster's secret"].map(|one| closed(one, Transport::Tls).header().unwrap());
    for (subject, header, expected) in [
        (None, Some(("semel-node", &*right)), "node node"),
        (None, Some(("semel-node", &*wrong)), "Unauthenticated Unauthenticated"),
        (Some("CN=alice"), Some(("semel-node", "")), "Unauthenticated Unauthenticated"),
        (Some("CN=node"), Some(("semel-node", "")), "node node"),
        (Some("CN=node"), None, "node node"),
        (Some("CN=node"), login("SCRAM-SHA-256 bob"), "PermissionDenied bob"),
        (Some("CN=node,O=other"), None, "PermissionDenied CN=node,O=other"),
        (Some("CN=alice"), login("Bearer wrong"), "PermissionDenied Unauthenticated"),
        (None, login("SCRAM-SHA-256 late"), "PermissionDenied Unavailable"),
        (Some(""), None, "Unauthenticated Unauthenticated"),
        (None, None, "Unauthenticated Unauthenticated"),
    ] {
        let connection = Connection::new(closed(SECRET, Transport::Tls), subject);
        assert_eq!(connection.callers(header).await, expected, "{subject:?} {header:?}");
        assert_eq!(connection.caller("/grpc.health.v1.Health/Check", header).await, ANONYMOUS);
    }
    let client = Connection::new(closed(SECRET, Transport::Tls), Some("CN=alice"));
    for path in ["/", "/semel.v2.New/Call", "//semel.v1.LogService/Fetch", "/grpc.health.v1.HealthX/Check"] {
        assert_eq!(client.caller(path, None).await, "PermissionDenied", "{path}");
    }
    let controller = Connection { verifier: None, ..client };
    assert_eq!(controller.callers(None).await, "PermissionDenied PermissionDenied");
}

#[tokio::test]
async fn clients_are_anonymous_only_without_mechanisms_and_without_tls() {
    for (transport, takes_anonymous, expected) in [
        (Transport::Plain, true, ANONYMOUS),
        (Transport::PrefersTls, true, ANONYMOUS),
        (Transport::Tls, true, "Unauthenticated"),
        (Transport::Plain, false, "Unauthenticated"),
    ] {
        let verifier = Some(Arc::new(Verifier { takes_anonymous, ..Verifier::default() }));
        let connection = Connection { verifier, ..Connection::new(closed(SECRET, transport), None) };
        assert_eq!(connection.caller(PUBLIC, None).await, expected, "{transport:?}");
    }
}

#[tokio::test]
async fn an_open_node_serves_everybody() {
    let connection = Connection::new(Identity::default(), Some("CN=alice"));
    for header in [None, login("Bearer of a proxy"), Some(("semel-node", "any"))] {
        assert_eq!(connection.callers(header).await, "node ANONYMOUS");
    }
    assert_eq!(connection.callers(login("SCRAM-SHA-256 bob")).await, "node bob");
    assert_eq!(connection.callers(login("SCRAM-SHA-512 wrong")).await, "node Unauthenticated");
}

#[tokio::test]
async fn logging_lets_in_only_those_who_got_in_before() {
    for (transport, subject, header, expected) in [
        (Transport::Plain, None, None, "node node"),
        (Transport::Plain, None, login("SCRAM-SHA-256 bob"), "PermissionDenied bob"),
        (Transport::Plain, None, login("Bearer wrong"), "PermissionDenied Unauthenticated"),
        (Transport::Tls, Some("CN=not closed yet"), None, "node node"),
        (Transport::Tls, None, None, "Unauthenticated Unauthenticated"),
        (Transport::Tls, None, Some(("semel-node", "wrong")), "Unauthenticated Unauthenticated"),
    ] {
        let connection = Connection::new(logging(transport), subject);
        assert_eq!(connection.callers(header).await, expected, "{transport:?} {subject:?} {header:?}");
    }
}

#[tokio::test]
async fn a_login_is_verified_once_a_minute() {
    let connection = Connection::new(closed(SECRET, Transport::Plain), None);
    let headers = ["SCRAM-SHA-256 a", "SCRAM-SHA-256 b"];
    let calls = (0..100).map(|n| connection.caller(PUBLIC, login(headers[n % 2])));
    assert_eq!(join_all(calls).await.concat(), "ab".repeat(50));
    assert_eq!(connection.verifications(), 2);
    let is_known = |seconds| {
        let at = Instant::now() + Duration::from_secs(seconds);
        connection.peer.0.logins.known(logins::Credential::Header(headers[0]), at).is_some()
    };
    assert_eq!([0, 60].map(is_known), [true, false]);
}

#[tokio::test]
async fn cancelling_a_guess_does_not_speed_up_the_next() {
    let (connection, began) = (Connection::new(closed(SECRET, Transport::Plain), None), Instant::now());
    let mut guess = Box::pin(connection.call(PUBLIC, login("Basic guess")));
    for _ in 0..3 {
        assert!(futures::poll!(&mut guess).is_pending());
    }
    drop(guess);
    assert_eq!(connection.caller(PUBLIC, login("SCRAM-SHA-256 bob")).await, "bob");
    assert!(began.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn both_directions_of_a_stream_end_with_its_login() {
    let (connection, began) = (Connection::new(closed(SECRET, Transport::Plain), None), Instant::now());
    let (parts, mut body) = connection.call(PUBLIC, login("SCRAM-SHA-256 brief")).await.into_parts();
    let trailers = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.unwrap().unwrap();
    let status = Status::from_header_map(trailers.trailers_ref().unwrap()).unwrap();
    assert_eq!(status.code(), Code::Unavailable);
    assert!(began.elapsed() >= Duration::from_millis(200));
    let request = parts.extensions.get::<Kept>().unwrap();
    assert!(poll_fn(|cx| Pin::new(&mut *request.lock()).poll_frame(cx)).await.unwrap().is_err());
    connection.call(PUBLIC, login("SCRAM-SHA-256 brief")).await;
    assert_eq!(connection.verifications(), 2);
}

#[tokio::test]
async fn a_single_response_outlasts_its_login() {
    let connection = Connection::new(closed(SECRET, Transport::Plain), None);
    let publish = connection.call("/semel.v1.MessagingService/Publish", login("SCRAM-SHA-256 brief"));
    let (parts, mut body) = publish.await.into_parts();
    let request = parts.extensions.get::<Kept>().unwrap();
    assert!(poll_fn(|cx| Pin::new(&mut *request.lock()).poll_frame(cx)).await.unwrap().is_err());
    assert!(poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx).is_pending())).await);
}

#[tokio::test]
async fn a_stranger_cannot_fill_a_closed_server_with_calls_that_need_no_login() {
    const WATCH: &str = "/grpc.health.v1.Health/Watch";
    let connection = Connection::new(closed(SECRET, Transport::Tls), None);
    let mut open = join_all((0..PUBLIC_CALLS_MAX).map(|_| connection.call(WATCH, None))).await;
    assert_eq!(connection.caller(WATCH, None).await, "ResourceExhausted");
    open.pop();
    assert_eq!(connection.caller(WATCH, None).await, ANONYMOUS);
}
