//! Password hashes. `SALT` and `HASH` are base64.
//!
//! | text | from |
//! |---|---|
//! | `$argon2id$…` | `passwd`, mosquitto 2.1 |
//! | `$6$SALT$HASH`, `$7$ROUNDS$SALT$HASH` | mosquitto, VerneMQ |
//! | `$2b$…`, `PBKDF2$sha1\|sha256\|sha384\|sha512$ROUNDS$SALT$HASH` | mosquitto-go-auth, `import` |
//! | `DIGEST$md5\|sha1\|sha256\|sha512$prefix\|suffix$SALT$HASH` | `import`; the salt stands before or behind the password |

use argon2::{Argon2, Params};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use md5::{Digest as _, Md5};
use ring::{digest, pbkdf2};
use std::num::NonZeroU32;
use subtle::ConstantTimeEq;

/// With a shorter hash, wrong passwords would fit by chance.
const HASH_BYTES_MIN: usize = 16;
/// Bounds on what one login may cost.
const MEMORY_KIB_MAX: u32 = 1 << 20;
const PASSES_MAX: u32 = 100;
const ROUNDS_MAX: u32 = 10_000_000;
const BCRYPT_COST_MAX: u32 = 18;
/// What mosquitto 2.0 writes; they take less time than handing them to another thread.
const QUICK_ROUNDS: NonZeroU32 = NonZeroU32::new(101).expect("not zero");

/// What a password is checked against.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash(Form);

#[derive(Clone, PartialEq, Eq)]
enum Form {
    Salted {
        function: Function,
        salt: Vec<u8>,
        hash: Vec<u8>,
    },
    Bcrypt(String),
    /// The hash does not record whether its salt is base64 or text, so both are tried.
    EitherSalt(Box<[PasswordHash; 2]>),
}

#[derive(Clone, PartialEq, Eq)]
enum Function {
    Digest { digest: Digest, is_salt_first: bool },
    Pbkdf2(pbkdf2::Algorithm, NonZeroU32),
    Argon2(argon2::Algorithm, Box<Params>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Digest {
    Md5,
    Sha(&'static digest::Algorithm),
}

/// The text is no hash. It is never quoted: it may be a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    #[error("the password is not hashed, or the hash format is not supported")]
    Unknown,
    #[error("the hash is malformed or truncated")]
    Damaged,
    #[error("the hash parameters require too much time or memory per login")]
    TooCostly,
    #[error(
        "crypt hashes, as written by `openssl passwd` and `mkpasswd`, are not supported; remove the entry and \
         set the password with `tidemill-broker passwd`"
    )]
    Crypt,
}

impl PasswordHash {
    /// Reads any of the forms above.
    ///
    /// # Errors
    ///
    /// [`HashError`]: refuse the file.
    pub fn parse(text: &str) -> Result<Self, HashError> {
        let parts: Vec<_> = text.split('$').collect();
        let (function, salt, hash) = match parts[..] {
            ["", "1" | "5" | "apr1" | "y", _, _, ..] => return Err(HashError::Crypt),
            ["", "6", .., hash] if is_sha512_crypt(hash) => return Err(HashError::Crypt),
            ["", "6", salt, hash] => (digest_of("sha512", "suffix")?, salt, hash),
            ["DIGEST", name, place, salt, hash] => (digest_of(name, place)?, salt, hash),
            ["", "7", rounds, salt, hash] if decode(hash)?.len() == 64 => {
                (pbkdf2_of("sha512", rounds)?, salt, hash)
            }
            ["PBKDF2", name, rounds, salt, hash] => {
                let with_salt = |salt| Self::salted(pbkdf2_of(name, rounds)?, salt, decode(hash)?);
                let as_text = with_salt(salt.as_bytes().to_vec())?;
                let Ok(decoded) = decode(salt) else { return Ok(as_text) };
                return Ok(Self(Form::EitherSalt(Box::new([with_salt(decoded)?, as_text]))));
            }
            ["", name, "v=19", costs, salt, hash] => (argon2_of(name, costs)?, salt, hash),
            ["", "2a" | "2b" | "2y", cost, _] if text.parse::<bcrypt::HashParts>().is_ok() => {
                return number(cost, BCRYPT_COST_MAX).map(|_| Self(Form::Bcrypt(text.to_owned())));
            }
            ["", "6" | "7" | "argon2id" | "2a" | "2b" | "2y", ..] | ["DIGEST" | "PBKDF2", ..] => {
                return Err(HashError::Damaged);
            }
            _ => return Err(HashError::Unknown),
        };
        Self::salted(function, decode(salt)?, decode(hash)?)
    }

    fn salted(function: Function, salt: Vec<u8>, hash: Vec<u8>) -> Result<Self, HashError> {
        let is_whole = hash.len() >= HASH_BYTES_MIN
            && match &function {
                Function::Digest { digest, .. } => digest.of(b"").len() == hash.len(),
                Function::Pbkdf2(..) => true,
                Function::Argon2(..) => salt.len() >= argon2::MIN_SALT_LEN,
            };
        is_whole.then_some(Self(Form::Salted { function, salt, hash })).ok_or(HashError::Damaged)
    }

    /// Whether [`Self::verify`] takes too long for a thread that serves connections.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        match &self.0 {
            Form::Salted { function: Function::Digest { .. }, .. } => false,
            Form::Salted { function: Function::Pbkdf2(_, rounds), .. } => *rounds > QUICK_ROUNDS,
            Form::Salted { function: Function::Argon2(..), .. } | Form::Bcrypt(_) => true,
            Form::EitherSalt(both) => both[0].is_slow(),
        }
    }

    #[must_use]
    pub fn verify(&self, password: &[u8]) -> bool {
        let (function, salt, hash) = match &self.0 {
            Form::Salted { function, salt, hash } => (function, &salt[..], hash),
            Form::Bcrypt(text) => return bcrypt::verify(password, text).unwrap_or(false),
            Form::EitherSalt(both) => return both.iter().any(|one| one.verify(password)),
        };
        match function {
            Function::Digest { digest, is_salt_first } => {
                let parts = if *is_salt_first { [salt, password] } else { [password, salt] };
                digest.of(&parts.concat()).ct_eq(hash).into()
            }
            Function::Pbkdf2(algorithm, rounds) => {
                pbkdf2::verify(*algorithm, *rounds, salt, password, hash).is_ok()
            }
            Function::Argon2(algorithm, costs) => {
                let mut found = vec![0; hash.len()];
                let argon2 = Argon2::new(*algorithm, argon2::Version::V0x13, Params::clone(costs));
                argon2.hash_password_into(password, salt, &mut found).is_ok() && found.ct_eq(hash).into()
            }
        }
    }
}

impl std::fmt::Debug for PasswordHash {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("PasswordHash")
    }
}

impl Digest {
    fn of(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Md5 => Md5::digest(bytes).to_vec(),
            Self::Sha(algorithm) => digest::digest(algorithm, bytes).as_ref().to_vec(),
        }
    }
}

/// Hashes a password that a person has chosen: argon2id with 19 MiB and two passes.
#[must_use]
pub fn hash_chosen(password: &[u8], salt: &[u8; 16]) -> String {
    let mut hash = [0; 32];
    Argon2::default().hash_password_into(password, salt, &mut hash).expect("salt and hash have valid sizes");
    let (memory, passes, lanes) = (Params::DEFAULT_M_COST, Params::DEFAULT_T_COST, Params::DEFAULT_P_COST);
    let (salt, hash) = (STANDARD_NO_PAD.encode(salt), STANDARD_NO_PAD.encode(hash));
    format!("$argon2id$v=19$m={memory},t={passes},p={lanes}${salt}${hash}")
}

/// Hashes a password of at least 128 random bits, which nobody can guess however fast the hash is.
#[must_use]
pub fn hash_generated(password: &[u8], salt: &[u8; 16]) -> String {
    let mut hash = [0; 64];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, QUICK_ROUNDS, salt, password, &mut hash);
    format!("$7${QUICK_ROUNDS}${}${}", STANDARD.encode(salt), STANDARD.encode(hash))
}

/// Mosquitto also uses `$6$`, with base64. The last character of a SHA-512 crypt hash is never valid there.
fn is_sha512_crypt(hash: &str) -> bool {
    hash.len() == 86 && hash.ends_with(['.', '/', '0', '1'])
}

fn digest_of(name: &str, place: &str) -> Result<Function, HashError> {
    let digest = match name {
        "md5" => Digest::Md5,
        "sha1" => Digest::Sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
        "sha256" => Digest::Sha(&digest::SHA256),
        "sha512" => Digest::Sha(&digest::SHA512),
        _ => return Err(HashError::Unknown),
    };
    match place {
        "prefix" | "suffix" => Ok(Function::Digest { digest, is_salt_first: place == "prefix" }),
        _ => Err(HashError::Damaged),
    }
}

fn pbkdf2_of(name: &str, rounds: &str) -> Result<Function, HashError> {
    let algorithm = match name {
        "sha1" => pbkdf2::PBKDF2_HMAC_SHA1,
        "sha256" => pbkdf2::PBKDF2_HMAC_SHA256,
        "sha384" => pbkdf2::PBKDF2_HMAC_SHA384,
        "sha512" => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return Err(HashError::Unknown),
    };
    Ok(Function::Pbkdf2(algorithm, number(rounds, ROUNDS_MAX)?))
}

fn argon2_of(name: &str, costs: &str) -> Result<Function, HashError> {
    let cost = |key: &str, most| {
        let text = costs.split(',').find_map(|cost| cost.strip_prefix(key));
        number(text.unwrap_or_default(), most).map(NonZeroU32::get)
    };
    let costs = Params::new(cost("m=", MEMORY_KIB_MAX)?, cost("t=", PASSES_MAX)?, cost("p=", 255)?, None);
    let algorithm = name.parse().map_err(|_| HashError::Unknown)?;
    Ok(Function::Argon2(algorithm, Box::new(costs.map_err(|_| HashError::Damaged)?)))
}

fn number(text: &str, most: u32) -> Result<NonZeroU32, HashError> {
    let number: NonZeroU32 = text.parse().map_err(|_| HashError::Damaged)?;
    if number.get() <= most { Ok(number) } else { Err(HashError::TooCostly) }
}

fn decode(text: &str) -> Result<Vec<u8>, HashError> {
    STANDARD_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| HashError::Damaged)
}
