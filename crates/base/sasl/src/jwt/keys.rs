//! An issuer's public keys (RFC 7517), and the signature algorithms (RFC 7518, RFC 8037).

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use ring::signature::{self as ring_signature, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// The most signing keys of one issuer: a token without a key id is tried against each.
const KEYS_MAX: usize = 100;
/// The sizes of an RSA modulus, in bytes: 2048 to 8192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// The keys that may have signed a token: never none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<Key>,
}

/// Why a document is no key set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKeySet {
    /// It is not JSON, or has no list `keys`.
    #[error(
        "it is not a JSON Web Key Set; the issuer's /.well-known/openid-configuration gives the correct URL as jwks_uri"
    )]
    Malformed,
    /// Every key is for encryption, or of an unsupported kind.
    #[error("it has no signing key of a supported kind: RSA of 2048 to 8192 bits, P-256, P-384 or Ed25519")]
    NoSigningKey,
    /// It is over the bound.
    #[error("it has more than {KEYS_MAX} signing keys")]
    TooManyKeys,
}

impl KeySet {
    /// Reads a JWKS. Keys that are for encryption, symmetric, unknown or damaged are passed over (RFC 7517, section 5).
    pub fn parse(document: &[u8]) -> Result<Self, InvalidKeySet> {
        let document: Value = serde_json::from_slice(document).map_err(|_| InvalidKeySet::Malformed)?;
        let listed = document["keys"].as_array().ok_or(InvalidKeySet::Malformed)?;
        let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
        match keys.len() {
            0 => Err(InvalidKeySet::NoSigningKey),
            1..=KEYS_MAX => Ok(Self { keys }),
            _ => Err(InvalidKeySet::TooManyKeys),
        }
    }

    /// The number of signing keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.keys.len()
    }

    /// The keys for a token with this key id. A key or a token without one fits any.
    pub(super) fn candidates<'a>(&'a self, id: Option<&'a str>) -> impl Iterator<Item = &'a Key> {
        self.keys.iter().filter(move |key| key.id.as_deref().zip(id).is_none_or(|(own, id)| own == id))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Key {
    pub(super) id: Option<String>,
    /// The one algorithm that the issuer allows it, if it says so.
    algorithm: Option<Algorithm>,
    material: Material,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed point (SEC 1).
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Those with public keys only: `none` and HMAC cannot be named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

impl Algorithm {
    pub(super) fn named(name: &str) -> Option<Self> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            "EdDSA" | "Ed25519" => Self::EdDsa,
            _ => return None,
        })
    }

    fn rsa(self) -> Option<&'static RsaParameters> {
        Some(match self {
            Self::Rs256 => &ring_signature::RSA_PKCS1_2048_8192_SHA256,
            Self::Rs384 => &ring_signature::RSA_PKCS1_2048_8192_SHA384,
            Self::Rs512 => &ring_signature::RSA_PKCS1_2048_8192_SHA512,
            Self::Ps256 => &ring_signature::RSA_PSS_2048_8192_SHA256,
            Self::Ps384 => &ring_signature::RSA_PSS_2048_8192_SHA384,
            Self::Ps512 => &ring_signature::RSA_PSS_2048_8192_SHA512,
            Self::Es256 | Self::Es384 | Self::EdDsa => return None,
        })
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        let verifies =
            |operations: &Value| operations.as_array().is_some_and(|all| all.contains(&"verify".into()));
        if key.get("use").is_some_and(|purpose| purpose != "sig") || !key.get("key_ops").is_none_or(verifies)
        {
            return None;
        }
        let algorithm = match key.get("alg") {
            Some(name) => Some(Algorithm::named(name.as_str()?)?),
            None => None,
        };
        // Some issuers pad their base64, and some write a sign byte in front of a number, or drop its leading zeros.
        let bytes = |name: &str| BASE64.decode(key[name].as_str()?.trim_end_matches('=')).ok();
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let point = |size: usize| {
            let [x, y] = ["x", "y"].map(|name| {
                let digits = number(name)?;
                Some([vec![0; size.checked_sub(digits.len())?], digits].concat())
            });
            Some([vec![4], x?, y?].concat())
        };
        let material = match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => Material::Rsa {
                modulus: number("n").filter(|modulus| MODULUS_BYTES.contains(&modulus.len()))?,
                exponent: number("e")?,
            },
            ("EC", Some("P-256")) => Material::P256(point(32)?),
            ("EC", Some("P-384")) => Material::P384(point(48)?),
            ("OKP", Some("Ed25519")) => Material::Ed25519(bytes("x").filter(|x| x.len() == 32)?),
            _ => return None,
        };
        Some(Self { id: key["kid"].as_str().map(str::to_owned), algorithm, material })
    }

    /// The key decides which algorithms count, not the token (RFC 8725, section 3.1).
    pub(super) fn has_signed(&self, algorithm: Algorithm, message: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.is_some_and(|own| own != algorithm) {
            return false;
        }
        let (curve, point): (&dyn ring_signature::VerificationAlgorithm, _) =
            match (&self.material, algorithm) {
                (Material::Rsa { modulus, exponent }, _) => {
                    let key = RsaPublicKeyComponents { n: modulus, e: exponent };
                    return algorithm
                        .rsa()
                        .is_some_and(|padding| key.verify(padding, message, signature).is_ok());
                }
                (Material::P256(point), Algorithm::Es256) => {
                    (&ring_signature::ECDSA_P256_SHA256_FIXED, point)
                }
                (Material::P384(point), Algorithm::Es384) => {
                    (&ring_signature::ECDSA_P384_SHA384_FIXED, point)
                }
                (Material::Ed25519(point), Algorithm::EdDsa) => (&ring_signature::ED25519, point),
                _ => return false,
            };
        UnparsedPublicKey::new(curve, point).verify(message, signature).is_ok()
    }
}
