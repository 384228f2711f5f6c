//! Numbers, times and clients as parts of sentences.

use std::fmt::Display;

use semel_client::v1;

/// The names in one list; the rest are counted.
const NAMES_MAX: usize = 5;

/// `1 record`, `2 records`.
pub(crate) fn many(number: impl TryInto<i64>, noun: &str) -> String {
    let number = number.try_into().unwrap_or(i64::MAX);
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A span of time in one unit, rounded down.
pub(crate) fn span(ms: i64) -> String {
    match ms {
        ..1000 => format!("{} ms", ms.max(0)),
        1000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} d", ms / 86_400_000),
    }
}

/// `a`, `a and b`, `a, b and c`, `a, b, c, d, e and 7 more`; `none` for nothing.
pub(crate) fn list(names: impl IntoIterator<Item = impl Display>) -> String {
    let mut names = names.into_iter();
    let mut shown: Vec<String> = names.by_ref().take(NAMES_MAX).map(|name| name.to_string()).collect();
    if let more @ 1.. = names.count() {
        shown.push(format!("{more} more"));
    }
    match shown.split_last() {
        None => "none".to_owned(),
        Some((only, [])) => only.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
    }
}

/// `client billing-1 of user alice at 10.0.0.7`, with the parts that are known.
pub(crate) fn client(client: Option<&v1::ClientIdentity>) -> String {
    let Some(v1::ClientIdentity { user, client_id, host }) = client else {
        return "an unknown client".to_owned();
    };
    let mut text = if client_id.is_empty() { "a client".to_owned() } else { format!("client {client_id}") };
    if !user.is_empty() && user != semel_model::ANONYMOUS {
        text += &format!(" of user {user}");
    }
    if !host.is_empty() {
        text += &format!(" at {host}");
    }
    text
}

/// `member m (client billing-1 at 10.0.0.7)`.
pub(crate) fn member(member: &v1::group_inspection::Member) -> String {
    let instance = if member.instance_id.is_empty() {
        String::new()
    } else {
        format!("instance {}, ", member.instance_id)
    };
    format!("member {} ({instance}{})", member.member_id, client(member.client.as_ref()))
}

/// The same text as the beginning of a sentence. It must begin with a word of ours, not with a name.
pub(crate) fn capitalized(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}
