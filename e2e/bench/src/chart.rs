//! Bar charts in SVG.

use crate::table::{Line, Spread, TIDEMILL, number};

const WIDTH: u32 = 726;
const BAR_START: f64 = 230.0;
const BAR_LENGTH_MAX: f64 = 480.0;
/// The background is opaque, because the theme of a page can differ from the color scheme of the browser.
const STYLE: &str = "<style>
text { font: 14px system-ui, sans-serif; fill: #1f2328 } .heading { font-weight: 600 } path { stroke: #1f2328 }
.background { fill: #fff } .own { fill: #4c9aee } .other { fill: #b4bcc6 }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 } path { stroke: #e6edf3 } .background { fill: #0d1117 } .own { fill: #2f76d6 } .other { fill: #59636e }
}
</style>";

/// Each line is a panel with its own scale from zero. A bar shows the median, and a whisker shows the range.
pub(crate) fn svg(title: &str, lines: &[Line<'_>]) -> String {
    let (mut elements, mut y) = (Vec::new(), 28);
    for line in lines {
        let heading = escape(&format!("{}: {}", line.workload, line.label));
        elements.push(format!(r#"<text class="heading" x="16" y="{y}">{heading}</text>"#));
        let spreads = line.columns.iter().filter_map(|column| column.spread(line.measurement));
        let largest = spreads.map(|spread| spread.max).fold(f64::MIN_POSITIVE, f64::max);
        for column in &line.columns {
            let spread = column.spread(line.measurement);
            if spread.is_some() || column.failure.is_some() {
                y += 24;
                elements.push(format!(r#"<text x="16" y="{y}">{}</text>"#, escape(&column.name)));
                elements.push(match spread {
                    Some(spread) => bar(&column.name, &spread, largest, y),
                    None => value(y, "failed"),
                });
            }
        }
        y += 40;
    }
    let (title, elements, height) = (escape(title), elements.join("\n"), y - 22);
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" role="img" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">
<title>{title}</title>
{STYLE}
<rect class="background" width="100%" height="100%" rx="6"/>
{elements}
</svg>
"#
    )
}

fn bar(system: &str, spread: &Spread, largest: f64, y: u32) -> String {
    let [length, min, max] = [spread.median, spread.min, spread.max]
        .map(|value| (value.max(0.0) / largest * BAR_LENGTH_MAX).ceil());
    let (class, top) = (if system == TIDEMILL { "own" } else { "other" }, y - 13);
    let mut bar =
        format!(r#"<rect class="{class}" x="{BAR_START}" y="{top}" width="{length}" height="16"/>"#);
    if max > min {
        bar += &format!(r#"<path d="M{} {}v8m0 -4h{}m0 -4v8"/>"#, BAR_START + min, top + 4, max - min);
    }
    bar + &value(y, &number(spread.median))
}

fn value(y: u32, content: &str) -> String {
    format!(r#"<text x="{}" y="{y}" text-anchor="end">{content}</text>"#, BAR_START - 8.0)
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
