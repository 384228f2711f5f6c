//! A certificate's subject as text, in the form of RFC 2253 that Java prints: Kafka's ACLs and mapping rules are written for it.

use std::fmt::Write as _;

use der::{Decode as _, Reader as _, SliceReader, asn1::AnyRef};

use crate::x509::Certificate;

/// The attribute types that have a keyword; any other is written as its number, with the value in hexadecimal.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
const TELETEX_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

/// `None` if the certificate is malformed.
#[must_use]
pub fn of(certificate: &[u8]) -> Option<String> {
    let mut names = Vec::new();
    for name in elements(Certificate::parse(certificate).ok()?.subject)?.iter().rev() {
        let attributes: Option<Vec<_>> = elements(name)?.into_iter().map(attribute).collect();
        names.push(attributes?.join("+"));
    }
    Some(names.join(","))
}

/// The most specific common name.
pub(crate) fn common_name(subject: &[u8]) -> Option<String> {
    let attributes = elements(subject)?.into_iter().filter_map(elements).flatten().filter_map(attribute);
    attributes.rev().find_map(|one| one.strip_prefix("CN=").map(str::to_owned))
}

/// The contents of each element of a sequence or set.
fn elements(contents: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut reader, mut all) = (SliceReader::new(contents).ok()?, Vec::new());
    while !reader.is_finished() {
        all.push(reader.decode::<AnyRef<'_>>().ok()?.value());
    }
    Some(all)
}

fn attribute(contents: &[u8]) -> Option<String> {
    let mut reader = SliceReader::new(contents).ok()?;
    let number = dotted(reader.decode::<AnyRef<'_>>().ok()?.value())?;
    let value = reader.read_slice(reader.remaining_len()).ok()?;
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == number).map(|(_, keyword)| *keyword);
    let shown = keyword.and_then(|_| text(value)).map_or_else(|| hexadecimal(value), |text| escaped(&text));
    Some(format!("{}={shown}", keyword.unwrap_or(&number)))
}

/// X.690, 8.19: seven bits in each byte, and the first two arcs in one number.
fn dotted(identifier: &[u8]) -> Option<String> {
    let mut arcs = identifier.split_inclusive(|byte| *byte < 0x80).map(|bytes| {
        bytes.iter().try_fold(0_u128, |arc, byte| Some(arc.checked_mul(128)? | u128::from(byte & 0x7f)))
    });
    let both = arcs.next()??;
    let first = (both / 40).min(2);
    arcs.try_fold(format!("{first}.{}", both - 40 * first), |text, arc| Some(format!("{text}.{}", arc?)))
}

/// `None` for what is no valid string: replacing its bytes would give two subjects one name.
fn text(encoded: &[u8]) -> Option<String> {
    let bytes = AnyRef::from_der(encoded).ok()?.value();
    match *encoded.first()? {
        UTF8_STRING | PRINTABLE_STRING | IA5_STRING => String::from_utf8(bytes.to_vec()).ok(),
        TELETEX_STRING => Some(bytes.iter().copied().map(char::from).collect()),
        BMP_STRING => {
            let (units, []) = bytes.as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes)).collect::<Result<_, _>>().ok()
        }
        _ => None,
    }
}

fn hexadecimal(encoded: &[u8]) -> String {
    encoded.iter().fold("#".to_owned(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn escaped(value: &str) -> String {
    const BLANK: [char; 2] = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(BLANK).len()..value.trim_end_matches(BLANK).len();
    let mut text = String::new();
    for (at, c) in value.char_indices() {
        match c {
            '\0' => text.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !inner.contains(&at) => text.extend(['\\', c]),
            _ => text.push(c),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    use super::*;

    fn subject(attributes: Vec<(DnType, DnValue)>) -> Option<String> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        attributes.into_iter().for_each(|(kind, value)| params.distinguished_name.push(kind, value));
        of(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der())
    }

    #[test]
    fn the_last_name_comes_first() {
        let mail = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        let domain = DnType::CustomDnType(vec![0, 9, 2342, 19_200_300, 100, 1, 25]);
        let attributes = vec![
            (domain, DnValue::Ia5String("org".try_into().unwrap())),
            (DnType::CountryName, DnValue::PrintableString("DE".try_into().unwrap())),
            (DnType::OrganizationName, DnValue::BmpString("Müller".try_into().unwrap())),
            (DnType::CommonName, "Zoë".into()),
            (mail, DnValue::Ia5String("a@b".try_into().unwrap())),
        ];
        assert_eq!(
            subject(attributes).unwrap(),
            "1.2.840.113549.1.9.1=#1603614062,CN=Zoë,O=Müller,C=DE,DC=org"
        );
        assert_eq!(subject(Vec::new()).unwrap(), "");
    }

    #[test]
    fn a_value_cannot_pass_for_several_attributes() {
        let name = |value: &str| subject(vec![(DnType::CommonName, value.into())]).unwrap();
        assert_eq!(name("node,O=semel"), r"CN=node\,O\=semel");
        assert_eq!(name(" a b+#\\\0 "), r"CN=\ a b\+\#\\\00\ ");
    }

    #[test]
    fn what_is_no_text_is_hexadecimal() {
        assert_eq!(attribute(&[6, 3, 85, 4, 3, UTF8_STRING, 1, 0xff]).unwrap(), "CN=#0c01ff");
        assert_eq!(attribute(&[6, 3, 85, 4, 3, 0x1c, 1, 0x41]).unwrap(), "CN=#1c0141");
        assert_eq!(attribute(&[6, 9, 85]), None);
    }
}
