//! Session tickets that every broker with the same secret opens: version, time of issue in milliseconds, random bytes, the
//! sealed session. Each has a key of its own, derived from its head, so that brokers need not share a counter for nonces.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SystemRandom, generate};
use rustls::server::ProducesTickets;
use tidemill_runtime::clock::calendar_ms;

const VERSION: u8 = 1;
const RANDOM_BYTES: usize = 24;
const HEAD_BYTES: usize = 1 + 8 + RANDOM_BYTES;
const LIFETIME_SECS: u32 = 12 * 3_600;

#[derive(Debug)]
pub(super) struct SharedTickets(hmac::Key);

impl SharedTickets {
    /// Tickets of other `terms` do not open.
    pub(super) fn new(secret: &[u8], terms: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), terms);
        Self(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    fn key_of(&self, head: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, hmac::sign(&self.0, head).as_ref()).ok()?;
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
    }

    fn open(&self, ticket: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        let (head, sealed) = ticket.split_at_checked(HEAD_BYTES)?;
        let issued_ms = u64::from_be_bytes(*head.strip_prefix(&[VERSION])?.first_chunk()?);
        let (key, nonce) =
            self.key_of(head).filter(|_| now_ms.abs_diff(issued_ms) / 1_000 < LIFETIME_SECS.into())?;
        key.open_in_place(nonce, Aad::empty(), &mut sealed.to_vec()).ok().map(|session| session.to_vec())
    }
}

impl ProducesTickets for SharedTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_SECS
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        let random: [u8; RANDOM_BYTES] = generate(&SystemRandom::new()).ok()?.expose();
        let head = [&[VERSION][..], &calendar_ms().to_be_bytes(), &random].concat();
        let ((key, nonce), mut sealed) = (self.key_of(&head)?, session.to_vec());
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed).ok()?;
        Some([head, sealed].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.open(ticket, calendar_ms())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_opens_only_whole_in_time_and_with_the_same_secret_and_terms() {
        let ticket = SharedTickets::new(b"secret", b"terms").encrypt(b"session").unwrap();
        let same = SharedTickets::new(b"secret", b"terms");

        assert_eq!(same.decrypt(&ticket).unwrap(), b"session");
        assert_eq!(same.open(&ticket, calendar_ms() + 13 * 3_600_000), None);
        assert_eq!(SharedTickets::new(b"other", b"terms").decrypt(&ticket), None);
        assert_eq!(SharedTickets::new(b"secret", b"other").decrypt(&ticket), None);
        for place in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[place] ^= 1;
            assert_eq!((same.decrypt(&changed), same.decrypt(&ticket[..place])), (None, None));
        }
    }
}
