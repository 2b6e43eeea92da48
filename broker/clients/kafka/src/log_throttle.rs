//! Keeps the program's log readable while Kafka is away: every client says the same about each Kafka broker, several times a
//! second.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the same is not told again.
const SILENCE: Duration = Duration::from_secs(60);
/// Most things that are remembered; beyond that everything is told.
const REMEMBERED_MAX: usize = 256;

/// What the clients of this process have told lately.
static TOLD: Mutex<News> = Mutex::new(News(BTreeMap::new()));

struct News(BTreeMap<String, Instant>);

/// Whether no client of this process has said the same within the last minute.
pub(crate) fn is_news(text: &str) -> bool {
    TOLD.lock().is_news(Instant::now(), text)
}

impl News {
    fn is_news(&mut self, now: Instant, text: &str) -> bool {
        self.0.retain(|_, told| now - *told < SILENCE);
        let cause = cause(text);
        if self.0.contains_key(cause) {
            return false;
        }
        if self.0.len() < REMEMBERED_MAX {
            self.0.insert(cause.to_owned(), now);
        }
        true
    }
}

/// The text without who says it and after how long: `[thrd:b:9092/1]: b:9092/1: Connect to … failed: … (after 3ms in …)`.
fn cause(text: &str) -> &str {
    let said = text.split_once("]: ").filter(|_| text.starts_with("[thrd:")).map_or(text, |(_, said)| said);
    let cause = said.split_once(": ").filter(|(who, _)| who.contains('/')).map_or(said, |(_, cause)| cause);
    cause.split_once(" (after ").map_or(cause, |(cause, _)| cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_cause_is_told_once_a_minute_whichever_client_meets_it() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut news = News(BTreeMap::new());
        let refused = |who: &str, millis: u32| {
            format!(
                "[thrd:{who}]: {who}: Connect to ipv4#10.0.0.7:9092 failed: Connection refused (after {millis}ms in \
                 state CONNECT)"
            )
        };

        assert!(news.is_news(at(0), &refused("kafka:9092/bootstrap", 0)));
        assert!(!news.is_news(at(1), &refused("kafka:9092/1", 3)));
        assert!(
            !news.is_news(at(59), "kafka:9092/1: Connect to ipv4#10.0.0.7:9092 failed: Connection refused")
        );
        assert!(
            news.is_news(at(59), "kafka:9092/1: Connect to ipv4#10.0.0.8:9092 failed: Connection refused")
        );
        assert!(news.is_news(at(60), &refused("kafka:9092/1", 0)));
    }
}
