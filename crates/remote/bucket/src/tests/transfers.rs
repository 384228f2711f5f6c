//! Slow, flaky and particular stores, as raw HTTP on loopback.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
};

use tokio::time::Instant;

use super::*;

/// `respond` gets each request's number, its head in lower case, and the connection, which is closed afterwards.
fn store(
    settings: &[(&str, &str)],
    respond: impl Fn(usize, &str, &mut BufReader<TcpStream>) + Send + Sync + 'static,
) -> Bucket {
    let (listener, respond) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(respond));
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for (number, stream) in listener.incoming().map_while(Result::ok).enumerate() {
            let (respond, mut stream, mut head) = (respond.clone(), BufReader::new(stream), String::new());
            thread::spawn(move || {
                while stream.read_line(&mut head).is_ok_and(|len| len > 2) {}
                respond(number, &head.to_lowercase(), &mut stream);
            });
        }
    });
    let mut config = config("s3://b", &[settings, &[("endpoint", &endpoint)]].concat()).unwrap();
    config.variables =
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name.into(), "k".into())).into();
    Bucket::open(&config).unwrap()
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn begin(stream: &mut BufReader<TcpStream>, status: u16, headers: &str, len: usize) {
    let head = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: 1\r\ncontent-length: {len}\r\n{headers}\r\n"
    );
    drop(stream.get_mut().write_all(head.as_bytes()));
}

/// Reads the request's body first.
fn reply(stream: &mut BufReader<TcpStream>, head: &str, status: u16, headers: &str, body: &str) {
    let len = header(head, "content-length").map_or(0, |len| len.parse().unwrap());
    drop(stream.read_exact(&mut vec![0; len]));
    begin(stream, status, headers, body.len());
    drop(stream.get_mut().write_all(body.as_bytes()));
}

#[tokio::test]
async fn a_download_outlasts_the_timeout_and_continues_where_its_connection_broke() {
    const OBJECT: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    let bucket = store(&[("request.timeout.ms", "1s")], |_, head, stream| {
        let range = header(head, "range").map(|range| range["bytes=".len()..].split_once('-').unwrap());
        let (first, last) =
            range.map_or((0, 35), |(first, last)| (first.parse().unwrap(), last.parse().unwrap_or(35)));
        let headers = format!("content-range: bytes {first}-{last}/36\r\n");
        begin(stream, if range.is_some() { 206 } else { 200 }, &headers, last + 1 - first);
        // Each connection lasts longer than the timeout.
        for byte in OBJECT[first..=last].iter().take(20) {
            drop(stream.get_mut().write_all(&[*byte]));
            thread::sleep(Duration::from_millis(60));
        }
    });
    let (whole, part) = tokio::join!(bucket.get("k", 36), bucket.get_range("k", 3..34));
    assert_eq!((&whole.unwrap()[..], &part.unwrap()[..]), (OBJECT, &OBJECT[3..34]));
}

#[tokio::test]
async fn an_upload_finishes_although_it_takes_many_timeouts() {
    let bucket = store(&[("request.timeout.ms", "200")], |_, head, stream| {
        let mut piece = vec![0; 1 << 16];
        for _ in 0..header(head, "content-length").unwrap().parse::<usize>().unwrap() >> 16 {
            thread::sleep(Duration::from_millis(8));
            if stream.read_exact(&mut piece).is_err() {
                return;
            }
        }
        begin(stream, 200, "", 0);
    });
    let bucket = bucket.patient(Duration::from_secs(60), |_| {});
    bucket.put("k", vec![vec![0; 8 << 20].into()]).await.unwrap();
}

#[tokio::test]
async fn an_outage_is_waited_out_only_with_patience() {
    let waits = Arc::new(AtomicUsize::new(0));
    let bucket = store(&[], |number, head, stream| match number {
        0..5 | 6..10 => reply(stream, head, 503, "", ""),
        5 => reply(stream, head, 503, "retry-after: 1\r\n", "<Code>SlowDown</Code>"),
        _ => reply(stream, head, 200, "", "abc"),
    });
    assert!(bucket.get("k", 3).await.unwrap_err().is_unavailable());
    let (counted, began) = (waits.clone(), Instant::now());
    let patient = bucket.patient(Duration::from_secs(60), move |_| _ = counted.fetch_add(1, Relaxed));
    assert_eq!(patient.get("k", 3).await.unwrap(), "abc");
    assert!(began.elapsed() > Duration::from_secs(2) && waits.load(Relaxed) == 1);

    let wrong_address = store(&[], |_, head, stream| reply(stream, head, 404, "", "no such page"));
    let error = wrong_address.patient(Duration::from_hours(1), |_| {}).get("k", 3).await.unwrap_err();
    assert!(error.is_unavailable() && error.to_string().contains("endpoint"), "{error}");
}

#[tokio::test]
async fn s3s_error_codes_tell_what_to_repeat_and_none_of_them_is_damage() {
    for (code, is_transient) in [
        ("ThrottlingException", true),
        ("IncompleteBody", true),
        ("ExpiredToken", false),
        ("KMS.DisabledException", false),
    ] {
        let bucket = store(&[], move |number, head, stream| match number {
            0 => reply(stream, head, 400, "", &format!("<Error><Code>{code}</Code></Error>")),
            _ => reply(stream, head, 200, "", "abc"),
        });
        match bucket.get("k", 3).await {
            Ok(_) => assert!(is_transient, "{code}"),
            Err(error) => assert!(!is_transient && error.is_refused(), "{error}"),
        }
    }
}

#[tokio::test]
async fn object_lock_kms_and_a_store_without_bulk_deletes() {
    let refusals = Arc::new(AtomicUsize::new(0));
    let counted = refusals.clone();
    let bucket = store(&[("s3.kms.key", "alias/logs")], move |_, head, stream| {
        let is_encrypted = header(head, "x-amz-server-side-encryption-aws-kms-key-id") == Some("alias/logs");
        let (status, body) = match head.split(' ').next().unwrap() {
            "put" if !is_encrypted => (403, "<Code>AccessDenied</Code>"),
            "put" if header(head, "x-amz-checksum-sha256").is_none() => (400, "<Code>InvalidRequest</Code>"),
            "post" => (501, "<Code>NotImplemented</Code>"),
            _ => (200, ""),
        };
        counted.fetch_add((status != 200).into(), Relaxed);
        reply(stream, head, status, "", body);
    });
    for _ in 0..2 {
        bucket.put("k", vec!["abc".into()]).await.unwrap();
        bucket.delete(&["k".into(), "l".into()]).await.unwrap();
    }
    assert_eq!(refusals.load(Relaxed), 2);
}

#[tokio::test]
async fn a_listing_out_of_order_is_refused() {
    let row = |key| {
        format!(
            "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2027-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let page = format!("<ListBucketResult>{}{}</ListBucketResult>", row("b"), row("a"));
    let bucket = store(&[], move |_, head, stream| reply(stream, head, 200, "", &page));
    assert!(bucket.list("").await.unwrap_err().to_string().contains("order"));
}
