//! Generates the text between the markers of a Markdown page.
//! docs/performance.md#publish-the-results describes the markers.

use crate::report::Report;
use crate::table::{Detail, Line, markdown};
use anyhow::{Context, Result, bail, ensure};
use std::path::Path;

const START: &str = "\n<!-- bench ";
const END: &str = "\n<!-- /bench -->";

/// Rewrites the page. An error leaves the page unchanged.
pub(crate) fn render(report: &Report, page: &Path) -> Result<()> {
    let source = std::fs::read_to_string(page)?;
    let mut sections = source.split(START);
    let mut text = sections.next().unwrap_or_default().to_owned();
    for section in sections {
        let context = || format!("marker {:?}", section.lines().next().unwrap_or_default());
        let (block, after) =
            section.split_once(END).context("the end marker is missing").with_context(context)?;
        let (marker, _) =
            block.split_once("-->").context("the comment is not closed").with_context(context)?;
        let content = generate(report, marker).with_context(context)?;
        text.extend([START, marker, "-->\n\n", &content, END, after]);
    }
    Ok(std::fs::write(page, text)?)
}

fn generate(report: &Report, marker: &str) -> Result<String> {
    let (kind, selection) = marker.split_once('\n').unwrap_or((marker, ""));
    Ok(match kind.trim() {
        "setup" => report.setup(),
        "medians" => markdown(&select(report, selection)?, Detail::Median),
        _ => bail!("expected `setup` or `medians`"),
    })
}

fn select<'a>(report: &'a Report, selection: &'a str) -> Result<Vec<Line<'a>>> {
    let (mut lines, mut omitted) = (Vec::new(), Vec::new());
    for entry in selection.lines().filter(|entry| !entry.trim().is_empty()) {
        if let Some(system) = entry.strip_prefix("omit:") {
            omitted.push(system.trim());
            continue;
        }
        let mut fields = entry.split('|').map(name_and_label);
        let (row, workload) = fields.next().unwrap_or_default();
        let columns =
            report.columns(row).with_context(|| format!("the data file has no results of {row:?}"))?;
        if !entry.contains('|') {
            lines.extend(Line::all(workload, columns));
        }
        for (measurement, label) in fields {
            let exists = columns.iter().any(|column| column.spread(measurement).is_some());
            ensure!(exists, "{row:?} has no measurement {measurement:?}");
            lines.push(Line { workload, label, measurement, columns: columns.iter().collect() });
        }
    }
    ensure!(!lines.is_empty(), "no benchmark is selected");
    for line in &mut lines {
        line.columns.retain(|column| !omitted.contains(&column.name.as_str()));
    }
    Ok(lines)
}

fn name_and_label(field: &str) -> (&str, &str) {
    let (name, label) = field.split_once('=').unwrap_or((field, field));
    (name.trim(), label.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Row;
    use crate::table::Column;
    use std::fs::{read_to_string, write};

    /// Passes through JSON, like a data file.
    fn report() -> Report {
        let column = |name, value| Column::new(name, &[vec![("µs", value), ("ms", f64::NAN)]]);
        let failed = Column { failure: Some("timeout".to_owned()), ..column("C", 9.0) };
        let columns = vec![column("A", 1.0), column("B", 4.0), failed];
        let mut report = Report::default();
        report.rows.push(Row { name: "pairs".to_owned(), columns, ..Row::default() });
        serde_json::from_str(&serde_json::to_string(&report).unwrap()).unwrap()
    }

    #[test]
    fn rendering_replaces_only_the_text_between_markers() {
        let directory = tempfile::tempdir().unwrap();
        let page = directory.path().join("page.md");
        let text = |table| {
            format!("# Title\n<!-- bench medians\npairs = Pairs | µs = CPU\nomit: B\n-->{table}{END}\nText\n")
        };
        write(&page, text("\noutdated")).unwrap();

        render(&report(), &page).unwrap();
        render(&report(), &page).unwrap();

        let table = "\n\n| Workload | Measurement | A | C |\n|---|---|--:|--:|\n| Pairs | CPU | 1.00 | failed |\n\n\
                     - C failed \"Pairs\": `timeout`\n";
        assert_eq!(read_to_string(&page).unwrap(), text(table));
    }

    #[test]
    fn an_invalid_marker_leaves_the_page_unchanged() {
        let page = tempfile::NamedTempFile::new().unwrap();
        for marker in
            ["medians\nunknown", "medians\npairs | ms", "medians", "pie", "setup -->\n<!-- bench setup"]
        {
            let text = format!("# Title{START}{marker}\n-->{END}\n");
            write(&page, &text).unwrap();

            assert!(render(&report(), page.path()).is_err(), "{marker}");
            assert_eq!(read_to_string(&page).unwrap(), text);
        }
    }
}
