//! Parses the Prometheus text format, and lints it like `promtool check metrics`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};

/// A parsed scrape, with metric families sorted by name.
#[derive(Debug, Default)]
pub struct PrometheusScrape {
    pub families: BTreeMap<String, MetricFamily>,
    /// The errors that promtool would report.
    pub lint_errors: Vec<String>,
}

/// A metric family and its samples.
#[derive(Debug, Default)]
pub struct MetricFamily {
    pub help: String,
    /// `counter`, `gauge`, `histogram`, `summary`.
    pub kind: String,
    /// The samples, in input order.
    pub samples: Vec<MetricSample>,
}

/// One sample line.
#[derive(Debug, Clone, PartialEq)]
pub struct MetricSample {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub value: f64,
}

impl PrometheusScrape {
    /// Parses a scrape.
    pub fn parse(text: &str) -> Result<Self> {
        let mut page = Self::default();
        let mut seen = BTreeSet::new();
        let mut current = String::new();
        for (number, line) in text.lines().enumerate() {
            let at = || format!("line {}: {line}", number + 1);
            if let Some(rest) = line.strip_prefix("# HELP ") {
                let (name, help) = rest.split_once(' ').unwrap_or((rest, ""));
                if page.families.contains_key(name) {
                    page.lint_errors.push(format!("{name}: duplicate metric family"));
                }
                current = name.to_owned();
                page.families.entry(current.clone()).or_default().help = help.to_owned();
            } else if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, kind) = rest.split_once(' ').with_context(at)?;
                if name != current {
                    page.lint_errors.push(format!("{name}: no HELP before TYPE"));
                }
                current = name.to_owned();
                page.families.entry(current.clone()).or_default().kind = kind.to_owned();
            } else if !line.is_empty() && !line.starts_with('#') {
                let sample = parse_sample(line).with_context(at)?;
                if !seen.insert((sample.name.clone(), sample.labels.clone())) {
                    page.lint_errors.push(format!("{line}: duplicate sample"));
                }
                let is_of = sample.name == current
                    || ["_bucket", "_sum", "_count"]
                        .iter()
                        .any(|suffix| sample.name.strip_suffix(suffix) == Some(&current));
                match page.families.get_mut(&current).filter(|_| is_of) {
                    Some(family) => family.samples.push(sample),
                    None => page
                        .lint_errors
                        .push(format!("{line}: sample does not follow its TYPE line")),
                }
            }
        }
        if !text.is_empty() && !text.ends_with('\n') {
            page.lint_errors.push("missing final newline".to_owned());
        }
        page.lint();
        Ok(page)
    }

    /// Returns the sum of all samples with this name and these label values.
    pub fn sum(&self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let samples = self.families.values().flat_map(|family| &family.samples);
        let is_meant = |sample: &&MetricSample| {
            let has = |(name, value): &(&str, &str)| {
                sample.labels.get(*name).is_some_and(|found| found == value)
            };
            sample.name == name && labels.iter().all(has)
        };
        samples.filter(is_meant).map(|sample| sample.value).sum()
    }

    /// Returns the families with this name prefix, as one line of metadata per family and one line
    /// per sample. Masks the values of durations, open connections and reloads.
    pub fn stable_lines(&self, prefix: &str) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, family) in self.families.iter().filter(|(name, _)| name.starts_with(prefix)) {
            lines.push(format!("{name} is a {}: {}", family.kind, family.help));
            for sample in &family.samples {
                let text = |(label, value): (&String, &String)| format!("{label}={value:?}");
                let labels: Vec<String> = sample.labels.iter().map(text).collect();
                let value = match is_stable(sample) {
                    true => sample.value.to_string(),
                    false => "*".to_owned(),
                };
                lines.push(format!("{}{{{}}} {value}", sample.name, labels.join(",")));
            }
        }
        lines
    }

    /// Returns `true` if a sample has this name.
    pub fn has_sample(&self, name: &str) -> bool {
        let mut samples = self.families.values().flat_map(|family| &family.samples);
        samples.any(|sample| sample.name == name)
    }

    fn lint(&mut self) {
        let mut errors = Vec::new();
        for (name, family) in &self.families {
            if family.help.is_empty() {
                errors.push(format!("{name}: no help text"));
            }
            if family.samples.is_empty() {
                errors.push(format!("{name}: no samples"));
            }
            let is_snake = |text: &str| {
                !text.is_empty()
                    && text
                        .bytes()
                        .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_')
            };
            if !is_snake(name) {
                errors.push(format!("{name}: not in snake_case"));
            }
            match (family.kind.as_str(), name.ends_with("_total")) {
                ("counter", false) => errors.push(format!("{name}: a counter without _total")),
                ("counter", true) | ("gauge" | "histogram" | "summary", false) => {}
                ("", _) => errors.push(format!("{name}: no type")),
                (kind, _) => errors.push(format!("{name}: a {kind} must not end with _total")),
            }
            for suffix in ["_count", "_sum", "_bucket"] {
                if name.ends_with(suffix) {
                    errors.push(format!(
                        "{name}: the suffix {suffix} is reserved for histogram samples"
                    ));
                }
            }
            if family.kind == "histogram" {
                lint_histogram(name, family, &mut errors);
            }
        }
        self.lint_errors.extend(errors);
    }
}

/// Checks that buckets are cumulative up to `+Inf` and match the count.
fn lint_histogram(name: &str, family: &MetricFamily, errors: &mut Vec<String>) {
    let mut by_labels: BTreeMap<BTreeMap<String, String>, HistogramParts> = BTreeMap::new();
    for sample in &family.samples {
        let mut labels = sample.labels.clone();
        let le = labels.remove("le");
        let found = by_labels.entry(labels).or_default();
        match (sample.name.strip_prefix(name), le) {
            (Some("_bucket"), Some(le)) => {
                found.buckets.push(sample.value);
                if le == "+Inf" {
                    found.inf_bucket = Some(sample.value);
                }
            }
            (Some("_count"), None) => found.count = sample.value,
            (Some("_sum"), None) => found.has_sum = true,
            _ => errors.push(format!("{}: does not belong to a histogram", sample.name)),
        }
    }
    for (labels, HistogramParts { buckets, inf_bucket, count, has_sum }) in by_labels {
        if !buckets.is_sorted() || inf_bucket != Some(count) || !has_sum {
            errors.push(format!("{name}{labels:?}: buckets, count and sum do not agree"));
        }
    }
}

/// The samples of one histogram series.
#[derive(Default)]
struct HistogramParts {
    buckets: Vec<f64>,
    inf_bucket: Option<f64>,
    count: f64,
    has_sum: bool,
}

/// Returns `true` if the same requests always produce the same value.
fn is_stable(sample: &MetricSample) -> bool {
    let is_all = sample.labels.get("le").is_none_or(|le| le == "+Inf");
    let changes = ["_seconds_sum", "_open_connections", "_reload_success", "_reloads_total"];
    is_all && !changes.iter().any(|end| sample.name.ends_with(end))
}

fn parse_sample(line: &str) -> Result<MetricSample> {
    let end = line.find(['{', ' ']).context("no value")?;
    let (name, mut rest) = line.split_at(end);
    let mut labels = BTreeMap::new();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside;
        loop {
            if let Some(after) = rest.strip_prefix('}') {
                rest = after;
                break;
            }
            let (label, value) = rest.split_once("=\"").context("no label value")?;
            let (text, after) = parse_quoted(value).context("unterminated label value")?;
            if labels.insert(label.to_owned(), text).is_some() {
                bail!("duplicate label {label}");
            }
            rest = after.strip_prefix(',').unwrap_or(after);
        }
    }
    let value = match rest.trim() {
        "+Inf" => f64::INFINITY,
        "-Inf" => f64::NEG_INFINITY,
        number => number.parse().context("not a number")?,
    };
    Ok(MetricSample { name: name.to_owned(), labels, value })
}

/// Parses up to the closing quote. Returns the unescaped value and the remaining input.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match characters.next()?.1 {
                'n' => value.push('\n'),
                other => value.push(other),
            },
            _ => value.push(character),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, errors: &[&str]) {
        assert_eq!(PrometheusScrape::parse(text).expect("a page").lint_errors, errors);
    }

    #[test]
    fn valid_metrics_page_passes_lint() {
        check("# HELP a_total b\n# TYPE a_total counter\na_total{x=\"\\\"y\\\\\"} 1\n", &[]);
        let histogram = "# HELP h b\n# TYPE h histogram\nh_bucket{le=\"1\"} 1\nh_bucket{le=\"+Inf\"} 2\n\
                         h_sum 3\nh_count 2\n";
        check(histogram, &[]);
    }

    #[test]
    fn lint_reports_bad_names_duplicates_help_and_histograms() {
        check("# HELP a b\n# TYPE a counter\na 1\n", &["a: a counter without _total"]);
        check("# HELP a b\n# TYPE a gauge\na 1\na 1\n", &["a 1: duplicate sample"]);
        check("# HELP a \n# TYPE a gauge\na 1\n", &["a: no help text"]);
        let cut = "# HELP h b\n# TYPE h histogram\nh_bucket{le=\"+Inf\"} 2\nh_sum 3\nh_count 3\n";
        check(cut, &["h{}: buckets, count and sum do not agree"]);
    }
}
