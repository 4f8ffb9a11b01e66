//! Digests, passwords and ciphers.

use aws_lc_rs::cipher::{
    AES_256, DecryptingKey, DecryptionContext, EncryptionContext, PaddedBlockEncryptingKey,
    UnboundCipherKey,
};
use aws_lc_rs::iv::FixedLength;
use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bcrypt::Version;
use util::hex;

use crate::functions::{Arguments, Outcome, random, table};

table! { pub(super) TABLE:
    "sha1sum", 1..=1 => |arguments| {
        Ok(hex_digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, arguments.string(0)?).into())
    };
    "sha256sum", 1..=1 => |arguments| Ok(hex_digest(&digest::SHA256, arguments.string(0)?).into());
    "adler32sum", 1..=1 => |arguments| Ok(adler32(arguments.string(0)?.as_bytes()).to_string().into());
    "bcrypt", 1..=1 => |arguments| {
        Ok(bcrypt_hash(arguments.string(0)?).unwrap_or_else(|message| message).into())
    };
    "htpasswd", 2..=2 => |arguments| {
        let (user, password) = (arguments.string(0)?, arguments.string(1)?);
        if user.contains(':') {
            return Ok(format!("invalid username: {user}").into());
        }
        let hash = bcrypt_hash(password).unwrap_or_else(|message| message);
        Ok(format!("{user}:{hash}").into())
    };
    "derivePassword", 5..=5 => derive_password;
    "encryptAES", 2..=2 => encrypt_aes;
    "decryptAES", 2..=2 => decrypt_aes;
}

fn hex_digest(algorithm: &'static digest::Algorithm, text: &str) -> String {
    let digest = digest::digest(algorithm, text.as_bytes());
    hex::encode(digest.as_ref())
}

/// RFC 1950 section 8.2.
fn adler32(bytes: &[u8]) -> u32 {
    let (low, high) = bytes.iter().fold((1u32, 0u32), |(low, high), byte| {
        let low = (low + u32::from(*byte)) % 65521;
        (low, (high + low) % 65521)
    });
    high << 16 | low
}

/// Hashes with Go's default cost and prefix. Sprig returns the error message as the result.
fn bcrypt_hash(password: &str) -> Result<String, String> {
    const BCRYPT_ERROR: &str = "failed to encrypt string with bcrypt";
    if password.len() > 72 {
        return Err(format!("{BCRYPT_ERROR}: bcrypt: password length exceeds 72 bytes"));
    }
    bcrypt::hash_with_result(password, 10)
        .map(|parts| parts.format_for_version(Version::TwoA))
        .map_err(|error| format!("{BCRYPT_ERROR}: {error}"))
}

/// The templates of the Master Password algorithm, by password type.
const PASSWORD_TEMPLATES: &[(&str, &[&str])] = &[
    ("maximum", &["anoxxxxxxxxxxxxxxxxx", "axxxxxxxxxxxxxxxxxno"]),
    (
        "long",
        &[
            "CvcvnoCvcvCvcv",
            "CvcvCvcvnoCvcv",
            "CvcvCvcvCvcvno",
            "CvccnoCvcvCvcv",
            "CvccCvcvnoCvcv",
            "CvccCvcvCvcvno",
            "CvcvnoCvccCvcv",
            "CvcvCvccnoCvcv",
            "CvcvCvccCvcvno",
            "CvcvnoCvcvCvcc",
            "CvcvCvcvnoCvcc",
            "CvcvCvcvCvccno",
            "CvccnoCvccCvcv",
            "CvccCvccnoCvcv",
            "CvccCvccCvcvno",
            "CvcvnoCvccCvcc",
            "CvcvCvccnoCvcc",
            "CvcvCvccCvccno",
            "CvccnoCvcvCvcc",
            "CvccCvcvnoCvcc",
            "CvccCvcvCvccno",
        ],
    ),
    ("medium", &["CvcnoCvc", "CvcCvcno"]),
    ("short", &["Cvcn"]),
    ("basic", &["aaanaaan", "aannaaan", "aaannaaa"]),
    ("pin", &["nnnn"]),
];

fn password_symbols(class: char) -> &'static [u8] {
    match class {
        'V' => b"AEIOU",
        'C' => b"BCDFGHJKLMNPQRSTVWXYZ",
        'v' => b"aeiou",
        'c' => b"bcdfghjklmnpqrstvwxyz",
        'a' => b"AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz",
        'n' => b"0123456789",
        'o' => b"@&%?,=[]_:-+*$#!'^~;()/.",
        _ => b"AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz0123456789!@#$%^&*()",
    }
}

fn derive_password(arguments: &Arguments) -> Outcome {
    const SEED: &[u8] = b"com.lyndir.masterpassword";
    let counter = u32::try_from(arguments.integer(0)?)
        .map_err(|_| arguments.error("the counter must fit in 32 bits"))?;
    let kind = arguments.string(1)?;
    let [password, user, site] = [arguments.string(2)?, arguments.string(3)?, arguments.string(4)?];
    let Some((_, templates)) = PASSWORD_TEMPLATES.iter().find(|(name, _)| *name == kind) else {
        return Ok(format!("cannot find password template {kind}").into());
    };
    let salted = |text: &str| [SEED, &(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
    let cost = scrypt::Params::new(15, 8, 2).map_err(|error| arguments.error(error))?;
    let mut key = [0; 64];
    scrypt::scrypt(password.as_bytes(), &salted(user), &cost, &mut key)
        .map_err(|error| arguments.error(error))?;
    let message = [salted(site).as_slice(), &counter.to_be_bytes()].concat();
    let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), &message);
    let seed = seed.as_ref();
    let template = templates[usize::from(seed[0]) % templates.len()];
    let derived: String = template
        .chars()
        .zip(&seed[1..])
        .map(|(class, byte)| {
            let symbols = password_symbols(class);
            char::from(symbols[usize::from(*byte) % symbols.len()])
        })
        .collect();
    Ok(derived.into())
}

/// The AES block size, in bytes.
const AES_BLOCK_BYTES: usize = 16;

/// Truncates or zero-pads the password to a 32-byte key, as sprig does.
fn aes_key(password: &str) -> Result<UnboundCipherKey, aws_lc_rs::error::Unspecified> {
    let mut key = [0u8; 32];
    let length = password.len().min(key.len());
    key[..length].copy_from_slice(&password.as_bytes()[..length]);
    UnboundCipherKey::new(&AES_256, &key)
}

fn encrypt_aes(arguments: &Arguments) -> Outcome {
    let (password, plain) = (arguments.string(0)?, arguments.string(1)?);
    if plain.is_empty() {
        return Ok("".into());
    }
    let failed = |_| arguments.error("encryption failed");
    let vector: [u8; AES_BLOCK_BYTES] = random::random_bytes(arguments, AES_BLOCK_BYTES)?
        .try_into()
        .map_err(|_| arguments.error("encryption failed"))?;
    let context = EncryptionContext::Iv128(FixedLength::from(vector));
    let mut content = plain.as_bytes().to_vec();
    PaddedBlockEncryptingKey::cbc_pkcs7(aes_key(password).map_err(failed)?)
        .and_then(|key| key.less_safe_encrypt(&mut content, context))
        .map_err(failed)?;
    Ok(STANDARD.encode([vector.as_slice(), &content].concat()).into())
}

fn decrypt_aes(arguments: &Arguments) -> Outcome {
    let (password, encrypted) = (arguments.string(0)?, arguments.string(1)?);
    if encrypted.is_empty() {
        return Ok("".into());
    }
    let encrypted = STANDARD.decode(encrypted).map_err(|error| arguments.error(error))?;
    let Some((vector, content)) = encrypted.split_first_chunk::<AES_BLOCK_BYTES>() else {
        return Err(arguments.error("the ciphertext is shorter than its initialization vector"));
    };
    if content.is_empty() || content.len() % AES_BLOCK_BYTES != 0 {
        return Err(arguments.error("the ciphertext is not a whole number of blocks"));
    }
    let mut content = content.to_vec();
    let context = DecryptionContext::Iv128(FixedLength::from(*vector));
    // Sprig checks only the padding length, so unpad manually.
    let plain = aes_key(password)
        .and_then(DecryptingKey::cbc)
        .and_then(|key| key.decrypt(&mut content, context).map(|plain| plain.to_vec()))
        .map_err(|_| arguments.error("decryption failed"))?;
    let padding = usize::from(plain.last().copied().unwrap_or_default());
    match plain.len().checked_sub(padding) {
        Some(length) => arguments.decode_utf8(&plain[..length]),
        None => Err(arguments.error("the padding is longer than the plaintext")),
    }
}
