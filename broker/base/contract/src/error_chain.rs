//! An error together with its sources.

use std::error::Error;

/// `error`, followed by its sources from the outermost to the innermost.
pub fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// The messages of `error` and its sources, separated by colons. A message that the text already contains is skipped,
/// because some errors print their source themselves.
#[must_use]
pub fn with_causes(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in causes(error).skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    crate::tls_error::readable(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[derive(Debug, thiserror::Error)]
    #[error("{message}")]
    struct Wrapper {
        message: &'static str,
        source: Box<dyn Error + Send + Sync>,
    }

    #[test]
    fn each_message_of_a_chain_appears_once() {
        let wrap = |message| {
            let inner =
                Wrapper { message: "cannot connect", source: Box::new(io::Error::other("timed out")) };
            Wrapper { message, source: Box::new(inner) }
        };

        for message in ["request failed", "request failed: cannot connect"] {
            assert_eq!(with_causes(&wrap(message)), "request failed: cannot connect: timed out");
        }
    }
}
