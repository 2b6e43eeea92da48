//! Cells and aligned columns.

use super::escape;
use unicode_width::UnicodeWidthStr;

/// A wider cell is printed in full, but it does not widen the other rows.
const COLUMN_MAX: usize = 72;

/// Escaped text with a style. All text output consists of cells.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    text: String,
    style: Option<u8>,
    is_number: bool,
}

impl Cell {
    pub(crate) fn bold(self) -> Self {
        Self { style: Some(1), ..self }
    }

    pub(crate) fn dim(self) -> Self {
        Self { style: Some(2), ..self }
    }

    pub(crate) fn bad(self) -> Self {
        Self { style: Some(31), ..self }
    }

    pub(crate) fn good(self) -> Self {
        Self { style: Some(32), ..self }
    }

    pub(crate) fn warning(self) -> Self {
        Self { style: Some(33), ..self }
    }

    /// A column with such a cell is right-aligned.
    pub(crate) fn number(text: String) -> Self {
        Self { is_number: true, ..text.into() }
    }

    pub(crate) fn bytes(count: u64) -> Self {
        Self::number(crate::format::bytes(count))
    }

    pub(super) fn render(&self, colour: bool) -> String {
        match self.style {
            Some(style) if colour => format!("\x1b[{style}m{}\x1b[0m", self.text),
            _ => self.text.clone(),
        }
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self { text: escape::text(text), style: None, is_number: false }
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<u64> for Cell {
    fn from(number: u64) -> Self {
        Self::number(number.to_string())
    }
}

impl From<bool> for Cell {
    fn from(value: bool) -> Self {
        if value { "yes" } else { "no" }.into()
    }
}

impl<T: Into<Cell>> From<Option<T>> for Cell {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| Self::from("-").dim(), Into::into)
    }
}

/// Builds an array of cells from values of different types.
macro_rules! row {
    ($($value:expr),* $(,)?) => { [$(Into::<$crate::output::Cell>::into($value)),*] };
}
pub(crate) use row;

/// A table that is printed in parts. Its columns only grow.
pub(crate) struct Table<const N: usize> {
    headings: Option<[Cell; N]>,
    widths: [usize; N],
    right_aligned: [bool; N],
}

impl<const N: usize> Table<N> {
    pub(crate) fn new(headings: [&str; N]) -> Self {
        Self { headings: Some(headings.map(|text| Cell::from(text).bold())), ..Self::without_headings() }
    }

    pub(crate) fn without_headings() -> Self {
        Self { headings: None, widths: [0; N], right_aligned: [false; N] }
    }

    /// Reserves space for rows that arrive later.
    pub(crate) fn with_widths(self, widths: [usize; N]) -> Self {
        Self { widths, ..self }
    }

    /// The headings precede the first row.
    pub(super) fn render(&mut self, rows: &[[Cell; N]], colour: bool) -> String {
        let headings = self.headings.take_if(|_| !rows.is_empty());
        let rows = headings.iter().chain(rows);
        for (column, cell) in rows.clone().flat_map(|row| row.iter().enumerate()) {
            self.right_aligned[column] |= cell.is_number;
            if let width @ ..=COLUMN_MAX = cell.text.width() {
                self.widths[column] = self.widths[column].max(width);
            }
        }
        let mut text = String::new();
        for (column, cell) in rows.flat_map(|row| row.iter().enumerate()) {
            let padding = " ".repeat(self.widths[column].saturating_sub(cell.text.width()));
            let (content, is_last) = (cell.render(colour), column + 1 == N);
            match (self.right_aligned[column], is_last) {
                (true, _) => text.extend([padding, content]),
                (false, false) => text.extend([content, padding]),
                (false, true) => text.push_str(&content),
            }
            text.push_str(if is_last { "\n" } else { "  " });
        }
        text
    }
}

pub(super) fn field((label, value): (&str, Cell)) -> [Cell; 2] {
    [Cell::from(format!("{label}:")).bold(), Cell { is_number: false, ..value }]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_by_display_width() {
        let rows = [row!["温度計", 5, "a"], row!["e\u{301}\n", 1_200, None::<u64>]];
        let text = Table::new(["ID", "N", "X"]).render(&rows, false);
        assert_eq!(text, "ID         N  X\n温度計     5  a\ne\u{301}\\n     1200  -\n");
    }

    #[test]
    fn headings_appear_once_and_a_long_cell_does_not_widen_other_rows() {
        let mut table = Table::new(["A", "B"]);
        assert_eq!(table.render(&[], false), "");
        assert!(table.render(&[row!["x".repeat(65_535), "1"]], false).starts_with("A  B\nxxx"));
        assert_eq!(table.render(&[row![Cell::from("y").bad(), "2"]], true), "\x1b[31my\x1b[0m  2\n");
    }
}
