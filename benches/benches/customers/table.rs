//! Prints figures as a plain table, with one column for each subject.

/// One measured value. Its label names the unit.
pub(crate) struct Figure {
    pub(crate) section: String,
    pub(crate) label: String,
    pub(crate) value: f64,
    pub(crate) decimals: usize,
}

/// The figures of one subject, in the order in which they were added.
pub(crate) struct Column {
    pub(crate) title: String,
    pub(crate) figures: Vec<Figure>,
    section: String,
}

impl Column {
    pub(crate) fn new(title: &str) -> Self {
        Self {
            title: title.to_owned(),
            figures: Vec::new(),
            section: String::new(),
        }
    }

    /// Sets the heading for the figures that are added next.
    pub(crate) fn section(&mut self, heading: &str) {
        heading.clone_into(&mut self.section);
    }

    pub(crate) fn add(&mut self, label: &str, value: f64, decimals: usize) {
        self.figures.push(Figure {
            section: self.section.clone(),
            label: label.to_owned(),
            value,
            decimals,
        });
    }

    /// A column with each of this column's figures divided by the same figure of `other`.
    pub(crate) fn divided_by(&self, other: &Self, title: &str) -> Self {
        let mut ratios = Self::new(title);
        for figure in &self.figures {
            if let Some(divisor) = other.find(figure).filter(|divisor| divisor.value > 0.0) {
                ratios.section(&figure.section);
                ratios.add(&figure.label, figure.value / divisor.value, 2);
            }
        }
        ratios
    }

    fn find(&self, row: &Figure) -> Option<&Figure> {
        self.figures.iter().find(|figure| figure.is_in_row_of(row))
    }
}

impl Figure {
    fn is_in_row_of(&self, other: &Self) -> bool {
        self.section == other.section && self.label == other.label
    }
}

pub(crate) fn print(columns: &[Column]) {
    let mut rows: Vec<&Figure> = Vec::new();
    for figure in columns.iter().flat_map(|column| &column.figures) {
        if !rows.iter().any(|row| row.is_in_row_of(figure)) {
            let last_of_section = rows.iter().rposition(|row| row.section == figure.section);
            rows.insert(last_of_section.map_or(rows.len(), |last| last + 1), figure);
        }
    }
    let width = rows
        .iter()
        .map(|row| row.label.chars().count())
        .max()
        .unwrap_or(0);
    let titles = columns.iter().map(|column| format!("{:>13}", column.title));
    println!("\n  {:width$}{}", "", titles.collect::<String>());
    for section in rows.chunk_by(|a, b| a.section == b.section) {
        println!("{}", section[0].section);
        for row in section {
            let cells = columns.iter().map(|column| match column.find(row) {
                Some(figure) => format!("{:>13.*}", figure.decimals, figure.value),
                None => format!("{:>13}", "-"),
            });
            println!("  {:width$}{}", row.label, cells.collect::<String>());
        }
    }
}
