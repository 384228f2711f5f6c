mod transfers;

use std::{collections::VecDeque, fs, sync::Arc, time::Duration};

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
};
use parking_lot::Mutex;

use super::*;

/// Without the process's environment.
fn config(url: &str, settings: &[(&str, &str)]) -> Result<BucketConfig, Error> {
    let mut config = BucketConfig { variables: [].into(), ..BucketConfig::new(url) };
    settings.iter().try_for_each(|(name, value)| config.set(&format!("{SETTING_PREFIX}{name}"), value))?;
    Ok(config)
}

#[test]
fn invalid_settings_are_named_without_their_secrets() {
    for (url, settings, expected) in [
        ("/mnt/semel", &[][..], "expected s3://"),
        ("s3://", &[], "expected s3://"),
        ("az://account", &[], "expected s3://"),
        ("s3://minio:9000/b", &[], "goes in semel.object.store.endpoint"),
        ("s3://key:hunter2/x@b", &[], "must not contain credentials"),
        ("az://a/c?sig=hunter2", &[], "must not contain credentials"),
        ("s3://b/a/%2e%2e/c", &[], "begins with a dot"),
        ("file://mnt/semel", &[], "three slashes"),
        ("file:///mnt", &[("region", "x")], "applies only to s3://"),
        ("s3://b", &[("endpoint", "http://key:hunter2@127.0.0.1")], "must not contain credentials"),
        ("file:///mnt", &[("s3.kms.key", "k")], "applies only to s3://"),
        ("s3://b", &[("s3.kms.key", "a\nb")], "expected a key's id"),
        ("s3://b", &[("endpoint", "localhost:9000")], "expected https://"),
        ("s3://b", &[("ca.file", "/no/such")], "cannot read /no/such"),
        ("s3://b", &[("secret.key", "hunter2")], "is not an object store setting"),
        ("s3://b", &[("request.timeout.ms", "0")], "expected a duration"),
        // `open` sends nothing. It must fail here, or the library would choose a source of credentials.
        ("s3://b", &[], "has no credentials"),
        ("gs://b", &[], "has no credentials"),
        ("az://a/c", &[], "has no credentials"),
        ("s3://b", &[("authentication", "workload-identity")], "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("az://a/c", &[("authentication", "workload-identity")], "AZURE_FEDERATED_TOKEN_FILE"),
    ] {
        let error = config(url, settings).and_then(|config| Bucket::open(&config)).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{url}: {error}");
    }
}

#[tokio::test]
async fn a_directory_stores_lists_and_deletes() {
    let dir = tempfile::tempdir().unwrap();
    let root = Bucket::directory(dir.path()).unwrap();
    let (bucket, keys) = (root.under("c"), ["a/1/x", "a/10/x", "b"].map(String::from));
    for key in &keys {
        bucket.put(key, vec!["abc".into(), "def".into()]).await.unwrap();
    }
    let abandoned = fs::File::create(dir.path().join("c/.upload-1")).unwrap();
    abandoned.set_modified(std::time::UNIX_EPOCH).unwrap();
    let list = async |dir| bucket.list(dir).await.unwrap().into_iter().map(|one| one.key).collect::<Vec<_>>();
    assert_eq!(list("").await, keys);
    assert_eq!(list("a/1/").await, ["a/1/x"]);
    assert!(list("none").await.is_empty());
    assert_eq!(bucket.list_page("a", "a/1/x").await.unwrap()[0].key, "a/10/x");
    let missing = async |keys: &[&str]| {
        bucket.find_missing("", keys.iter().map(|key| (*key).to_owned())).await.unwrap()
    };
    assert_eq!(missing(&["a/10/x", "b"]).await, None);
    assert_eq!(missing(&["a/1/x", "a/2", "b"]).await.unwrap(), "a/2");
    assert_eq!(bucket.list_dirs("a").await.unwrap(), ["1", "10"]);
    assert_eq!(bucket.get_range("b", 2..4).await.unwrap(), "cd");
    assert!(!bucket.get_range("b", 2..u64::MAX).await.unwrap_err().is_not_found());
    assert!(!bucket.get("b", 5).await.unwrap_err().is_not_found());
    for key in ["", "../c/b", "/b", "a//x"] {
        assert!(bucket.get(key, 9).await.unwrap_err().to_string().contains("not a valid"), "{key}");
    }
    root.under("d").put("b", vec![bucket.get("b", 6).await.unwrap()]).await.unwrap();
    assert_eq!(root.get("d/b", 6).await.unwrap(), "abcdef");
    for _ in 0..2 {
        bucket.delete(&keys).await.unwrap();
    }
    assert!(bucket.get("b", 6).await.unwrap_err().is_not_found());
    assert_eq!(root.list_dirs("").await.unwrap(), ["d"]);
}

#[tokio::test]
async fn a_missing_root_is_neither_empty_nor_created() {
    let dir = tempfile::tempdir().unwrap();
    let mount_point = Bucket::directory(dir.path()).unwrap().under("cluster").existing();
    for bucket in [Bucket::directory(&dir.path().join("gone")).unwrap(), mount_point] {
        for error in [
            bucket.put("a/b", Vec::new()).await.unwrap_err(),
            bucket.get("a/b", 1).await.unwrap_err(),
            bucket.list("a").await.unwrap_err(),
            bucket.list_dirs("").await.unwrap_err(),
            bucket.delete(&["a/b".into()]).await.unwrap_err(),
        ] {
            assert!(error.is_unavailable() && error.to_string().ends_with("create or mount it"), "{error}");
        }
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

const HANG: (u16, &str) = (0, "");

/// An S3 server that sends `responses`, and after them each request's Authorization header as the object.
async fn mock_s3(timeout: &str, responses: &[(u16, &'static str)]) -> (Bucket, tempfile::NamedTempFile) {
    let responses = Arc::new(Mutex::new(VecDeque::from(responses.to_vec())));
    let router = Router::new().fallback(move |headers: HeaderMap| {
        let next = responses.lock().pop_front();
        async move {
            if next == Some(HANG) {
                std::future::pending::<()>().await;
            }
            let (status, body) = next.unwrap_or((200, headers["authorization"].to_str().unwrap()));
            (StatusCode::from_u16(status).unwrap(), [("etag", "1")], body.to_owned())
        }
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(axum::serve(listener, router).into_future());
    let keys = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &keys,
        "[default]\naws_access_key_id = first\naws_secret_access_key = s\n[other]\naws_access_key_id = other",
    )
    .unwrap();
    let settings = [
        ("endpoint", &*endpoint),
        ("credentials.file", keys.path().to_str().unwrap()),
        ("request.timeout.ms", timeout),
    ];
    (Bucket::open(&config("s3://b/p", &settings).unwrap()).unwrap(), keys)
}

#[tokio::test]
async fn responses_are_retried_classified_and_bounded() {
    let responses = [
        (503, ""),
        (200, "abc"),
        (200, "abcd"),
        (404, "<Code>NoSuchKey</Code>"),
        (404, "<Code>NoSuchBucket</Code>"),
        (404, ""),
        (404, "<Code>NoSuchBucket</Code>"),
        (403, "<Code>ExpiredToken</Code><Token-0>hunter2</Token-0>"),
    ];
    let (bucket, _keys) = mock_s3("30s", &responses).await;
    assert_eq!(bucket.get("k", 3).await.unwrap(), "abc");
    assert_eq!(
        bucket.get("k", 3).await.unwrap_err().to_string(),
        "cannot get s3://b/p/k: it is larger than the expected 3 bytes"
    );
    assert!(bucket.get("k", 3).await.unwrap_err().is_not_found());
    assert!(!bucket.get("k", 3).await.unwrap_err().is_not_found());
    assert!(
        bucket.get("k", 3).await.unwrap_err().to_string().contains("NoSuchBucket"),
        "a gateway's 404 is retried"
    );
    let denied = bucket.put("k", Vec::new()).await.unwrap_err().to_string();
    assert!(denied.contains("403 Forbidden (ExpiredToken)") && !denied.contains("hunter2"), "{denied}");
}

#[tokio::test]
async fn a_silent_store_times_out() {
    let (bucket, _keys) = mock_s3("100ms", &[HANG; 5]).await;
    assert!(bucket.list("").await.unwrap_err().to_string().contains("timed out"));
}

#[tokio::test]
async fn rotated_keys_are_used() {
    let (bucket, keys) = mock_s3("30s", &[]).await;
    let signature = async || String::from_utf8(bucket.get("k", 999).await.unwrap().into()).unwrap();
    assert!(signature().await.contains("Credential=first/"));
    fs::write(&keys, "export AWS_ACCESS_KEY_ID=\"second\"\r\nAWS_SECRET_ACCESS_KEY=s\r\n").unwrap();
    for _ in 0..50 {
        if signature().await.contains("Credential=second/") {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("the old key is still used");
}
