//! `$SYS/brokers/<member>/...` and their sums, `$SYS/cluster/...`.

use super::figures::{Figures, Payloads};
use std::collections::BTreeMap;
use tidemill_core::member::MemberId;

/// The last figures of each member.
#[derive(Debug, Default)]
pub(super) struct ClusterFigures {
    members: BTreeMap<MemberId, Figures>,
    answering: usize,
}

impl ClusterFigures {
    /// `answers` has all members. One that did not answer keeps its figures, so that a broken link does not dent the sums.
    pub(super) fn handle_answers(&mut self, answers: BTreeMap<MemberId, Option<Figures>>) {
        self.answering = answers.values().flatten().count();
        let mut former = std::mem::take(&mut self.members);
        for (member, answer) in answers {
            let figures = answer.or_else(|| former.remove(&member));
            self.members.insert(member, figures.unwrap_or_default());
        }
    }

    pub(super) fn payloads(&self) -> Payloads {
        let mut payloads = Payloads::from([
            ("$SYS/cluster/brokers/total".to_owned(), self.members.len().to_string()),
            ("$SYS/cluster/brokers/answering".to_owned(), self.answering.to_string()),
        ]);
        let mut sums = Figures::default();
        for (member, figures) in &self.members {
            sums.add(figures);
            payloads.extend(figures.payloads(&format!("$SYS/brokers/{member}")));
        }
        payloads.extend(sums.payloads("$SYS/cluster"));
        payloads
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(member: &str, count: Option<u64>) -> (MemberId, Option<Figures>) {
        let text =
            |count| format!(r#"{{"texts":{{"t":"x"}},"counts":{{"c":{count}}},"loads":{{"l":0.25}}}}"#);
        (MemberId::new(member), count.map(|count| serde_json::from_str(&text(count)).unwrap()))
    }

    #[test]
    fn a_silent_member_counts_with_its_last_figures_until_it_has_left() {
        let mut cluster = ClusterFigures::default();
        cluster.handle_answers([answer("a", Some(1)), answer("b", Some(10))].into());

        cluster.handle_answers([answer("a", Some(2)), answer("b", None)].into());
        let silent = cluster.payloads();
        cluster.handle_answers([answer("a", Some(2))].into());
        let left = cluster.payloads();

        let sums = ["c", "l", "brokers/total", "brokers/answering"];
        assert_eq!(sums.map(|name| &silent[&format!("$SYS/cluster/{name}")]), ["12", "0.50", "2", "1"]);
        assert_eq!((silent["$SYS/brokers/b/t"].as_str(), silent.get("$SYS/cluster/t")), ("x", None));
        assert_eq!((left["$SYS/cluster/c"].as_str(), left.get("$SYS/brokers/b/t")), ("2", None));
    }
}
