//! The value of `--reference`.

use semel_registry_client::Version;

pub(super) fn reference(text: &str) -> Result<(String, String, Version), &'static str> {
    let parts =
        text.rsplit_once('=').filter(|(name, place)| !name.trim().is_empty() && !place.trim().is_empty());
    let (name, place) = parts.ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let versioned =
        place.rsplit_once(':').and_then(|(subject, version)| Some((subject, version.parse().ok()?)));
    let (subject, version) = versioned.unwrap_or((place, Version::Latest));
    Ok((name.trim().to_owned(), subject.trim().to_owned(), version))
}
