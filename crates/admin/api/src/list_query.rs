//! Search, filtering, sorting and pagination of lists, with Traefik's query parameters.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashSet};
use std::num::{IntErrorKind, ParseIntError};

use config::dynamic::ObjectMap;
use util::CompactSort;
use util::percent;

/// An object and its name.
pub(crate) type NamedItem<'a, T> = (&'a str, &'a T);

/// Parsed query parameters of a list request.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ListQuery {
    /// Lowercase search term.
    search: String,
    status_filter: String,
    /// Filters objects and servers by the state of their verdict.
    pub(crate) health_filter: String,
    /// The objects that pass `health_filter`, once it is resolved.
    pub(crate) allowed_names: Option<HashSet<String>>,
    /// Filters routers by service.
    service_name: String,
    /// Filters routers by middleware.
    pub(crate) middleware_name: String,
    /// Sort column. Ties are broken by name.
    pub(crate) sort_by: String,
    direction: SortDirection,
    page: String,
    per_page: String,
    /// Whether to report the total count.
    include_total: bool,
    /// Filters events by kind.
    pub(crate) event_kind: String,
    /// Filters routers by parent router.
    pub(crate) parent_name: String,
    /// Filters objects by exact name, unless empty.
    names: Vec<String>,
    domain: String,
    step_count: String,
}

/// Sort direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SortDirection {
    #[default]
    Ascending,
    Descending,
}

/// One page of a list.
#[derive(Debug)]
pub(crate) struct ListPage<T> {
    pub(crate) items: Vec<T>,
    /// Number of the next page, or 1 on the last page.
    pub(crate) next_page: usize,
    /// Length of the whole list, if requested.
    pub(crate) total: Option<usize>,
}

/// Returns the trimmed, non-empty parameters of an endpoint that Traefik lacks. Unlike
/// [`ListQuery`], it skips no malformed or repeated parameter.
pub(crate) fn parse_strict_parameters(query: &str) -> Result<BTreeMap<String, String>, String> {
    let mut parameters = BTreeMap::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').ok_or_else(|| format!("{pair}: missing value"))?;
        let value =
            decode_component(value).ok_or_else(|| format!("{name}: invalid percent-encoding"))?;
        if parameters.insert(name.to_owned(), value.trim().to_owned()).is_some() {
            return Err(format!("{name}: repeated parameter"));
        }
    }
    parameters.retain(|_, value| !value.is_empty());
    Ok(parameters)
}

impl ListQuery {
    /// Parses a query string.
    pub(crate) fn new(query: Option<&str>) -> Self {
        let mut parsed = Self::default();
        let mut known: Vec<String> = Vec::new();
        for pair in query.unwrap_or_default().split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // Go skips pairs that it cannot decode or that contain a semicolon.
            let (Some(name), Some(value)) = (decode_component(name), decode_component(value))
            else {
                continue;
            };
            if pair.contains(';') || known.contains(&name) {
                continue;
            }
            let slot = match name.as_str() {
                "search" => &mut parsed.search,
                "status" => &mut parsed.status_filter,
                "health" => &mut parsed.health_filter,
                "serviceName" => &mut parsed.service_name,
                "middlewareName" => &mut parsed.middleware_name,
                "sortBy" => &mut parsed.sort_by,
                "page" => &mut parsed.page,
                "per_page" => &mut parsed.per_page,
                "event" => &mut parsed.event_kind,
                "parentName" => &mut parsed.parent_name,
                "name" => {
                    parsed.names.push(value);
                    continue;
                }
                "total" => {
                    parsed.include_total = value == "true";
                    continue;
                }
                "domain" => &mut parsed.domain,
                "steps" => &mut parsed.step_count,
                "direction" => {
                    // Any value other than `asc` means descending.
                    if !value.is_empty() && value != "asc" {
                        parsed.direction = SortDirection::Descending;
                    }
                    known.push(name);
                    continue;
                }
                _ => continue,
            };
            *slot = value;
            // The first occurrence wins, as with Go's `url.Values.Get`.
            known.push(name);
        }
        parsed.search = parsed.search.to_lowercase();
        parsed
    }

    /// Returns the domain filter for certificates. Empty matches all.
    pub(crate) fn domain(&self) -> &str {
        &self.domain
    }

    /// Returns `true` if the status passes the filter.
    pub(crate) fn matches_status(&self, status: &str) -> bool {
        self.status_filter.is_empty() || self.status_filter.eq_ignore_ascii_case(status)
    }

    /// Returns `true` if the list is filtered by status.
    pub(crate) fn has_status_filter(&self) -> bool {
        !self.status_filter.is_empty()
    }

    pub(crate) fn sorts_by_traffic(&self) -> bool {
        matches!(&*self.sort_by, "requests" | "errors" | "time")
    }

    /// Returns `true` if the state of a verdict passes the filter.
    pub(crate) fn matches_health(&self, state: &str) -> bool {
        self.health_filter.is_empty() || self.health_filter.eq_ignore_ascii_case(state)
    }

    /// Returns `true` if the name passes the filter.
    pub(crate) fn matches_name(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|wanted| wanted == name)
    }

    /// Returns the lowercase search term.
    pub(crate) fn search(&self) -> &str {
        &self.search
    }

    /// Returns `true` if any of the strings contains the search term.
    pub(crate) fn matches_search(&self, texts: &[&str]) -> bool {
        self.search.is_empty()
            || texts.iter().any(|text| text.to_lowercase().contains(&self.search))
    }

    /// Returns `true` if a router's service, as configured, passes the filter. Traefik: an
    /// unqualified name is compared with the filter minus its provider, whichever that is.
    pub(crate) fn matches_service(&self, service: &str) -> bool {
        let wanted = &*self.service_name;
        if wanted.is_empty() || service.contains('@') {
            return wanted.is_empty() || service == wanted;
        }
        wanted.split('@').next() == Some(service)
    }

    /// Returns how many of the most recent steps of a series to return. Defaults to all.
    pub(crate) fn step_count(&self) -> Result<usize, String> {
        parse_positive("steps", &self.step_count, usize::MAX)
    }

    /// Returns the requested page of the objects that pass `keep`, sorted by `compare` and then by
    /// name.
    pub(crate) fn list<'a, T>(
        &self,
        objects: &'a ObjectMap<T>,
        keep: impl Fn(&str, &T) -> bool,
        compare: impl Fn(&str, NamedItem<'a, T>, NamedItem<'a, T>) -> Ordering,
    ) -> Result<ListPage<NamedItem<'a, T>>, String> {
        let is_allowed =
            |name: &str| self.allowed_names.as_ref().is_none_or(|it| it.contains(name));
        let objects =
            objects.iter().filter(|(name, object)| is_allowed(name) && keep(name, object));
        let mut items: Vec<NamedItem<'a, T>> =
            objects.map(|(name, object)| (name.as_str(), object)).collect();
        let column = self.sort_by.as_str();
        self.sort(&mut items, |a, b| compare(column, *a, *b).then_with(|| a.0.cmp(b.0)));
        self.paginate(items)
    }

    /// Sorts in the requested direction.
    pub(crate) fn sort<T>(&self, items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
        items.compact_sort_by(|a, b| match self.direction {
            SortDirection::Ascending => compare(a, b),
            SortDirection::Descending => compare(b, a),
        });
    }

    /// Extracts the requested page from a sorted list. The error is the message for the client.
    pub(crate) fn paginate<T>(&self, items: Vec<T>) -> Result<ListPage<T>, String> {
        let per_page = parse_positive("per_page", &self.per_page, DEFAULT_PER_PAGE)?;
        let page = parse_positive("page", &self.page, 1)?;
        let start = (page - 1).saturating_mul(per_page);
        if start != 0 && start >= items.len() {
            return Err(format!("invalid request: page: {page}, per_page: {per_page}"));
        }
        let has_more = page.saturating_mul(per_page) < items.len();
        let next_page = if has_more { page + 1 } else { 1 };
        let total = self.include_total.then_some(items.len());
        Ok(ListPage {
            items: items.into_iter().skip(start).take(per_page).collect(),
            next_page,
            total,
        })
    }
}

/// Parses a positive integer.
fn parse_positive(name: &str, text: &str, default: usize) -> Result<usize, String> {
    if text.is_empty() {
        return Ok(default);
    }
    // Go's `strconv.Atoi` returns the clamped value along with the error.
    let value: i64 = text.parse().unwrap_or_else(|error: ParseIntError| match error.kind() {
        IntErrorKind::PosOverflow => i64::MAX,
        IntErrorKind::NegOverflow => i64::MIN,
        _ => 0,
    });
    if text.parse::<i64>().is_err() {
        return Err(format!("invalid request: {name}: {value}"));
    }
    match usize::try_from(value) {
        Ok(value) if value > 0 => Ok(value),
        _ => Err(format!("invalid request: {name}: {value}")),
    }
}

/// Percent-decodes a query component. Returns `None` if a `%` is not followed by two hex digits.
fn decode_component(text: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&percent::decode_form_strict(text.as_bytes())?).into_owned())
}

const DEFAULT_PER_PAGE: usize = 100;

#[cfg(test)]
mod tests {
    use super::*;

    /// Expects a page of the numbers 0 to 4.
    fn check(query: &str, expected: Result<(&[usize], usize), &str>) {
        let page = ListQuery::new(Some(query)).paginate((0..5).collect());
        let found = page.as_ref().map(|page| (page.items.as_slice(), page.next_page));
        assert_eq!(found.map_err(String::as_str), expected, "query {query}");
    }

    #[test]
    fn pagination_matches_traefik() {
        check("", Ok((&[0, 1, 2, 3, 4], 1)));
        check("per_page=2", Ok((&[0, 1], 2)));
        check("per_page=2&page=2", Ok((&[2, 3], 3)));
        check("per_page=2&page=3", Ok((&[4], 1)));
        check("per_page=2&page=4", Err("invalid request: page: 4, per_page: 2"));
        check("page=-1", Err("invalid request: page: -1"));
        check("page=0", Err("invalid request: page: 0"));
        check("per_page=x", Err("invalid request: per_page: 0"));
        check(
            "page=9223372036854775807&per_page=9",
            Err("invalid request: page: 9223372036854775807, per_page: 9"),
        );
        check("page=99999999999999999999", Err("invalid request: page: 9223372036854775807"));
        check("per_page=2&page=&page=3", Ok((&[0, 1], 2)));
    }

    fn check_service(wanted: &str, service: &str, expected: bool) {
        let wish = ListQuery::new(Some(&format!("serviceName={wanted}")));
        assert_eq!(wish.matches_service(service), expected, "{wanted}, {service}");
    }

    #[test]
    fn service_filter_matches_plain_and_qualified_names() {
        check_service("", "x", true);
        check_service("s@file", "s", true);
        check_service("s@other", "s", true);
        check_service("s", "s", true);
        check_service("s@file", "s@file", true);
        check_service("s", "s@file", false);
        check_service("t", "s", false);
    }

    fn check_order(query: &str, expected: &[&str]) {
        let objects = ["b", "a", "c"].map(|name| (name.to_owned(), name.len())).into();
        let page = ListQuery::new(Some(query)).list(
            &objects,
            |name, _| name != "zz",
            |column, a, b| if column == "back" { b.0.cmp(a.0) } else { Ordering::Equal },
        );
        let found = page.map(|page| page.items.iter().map(|item| item.0).collect());
        assert_eq!(found, Ok(expected.to_vec()), "{query}");
    }

    #[test]
    fn unknown_sort_direction_is_descending() {
        check_order("", &["a", "b", "c"]);
        check_order("direction=asc", &["a", "b", "c"]);
        check_order("direction=desc", &["c", "b", "a"]);
        check_order("direction=x", &["c", "b", "a"]);
        check_order("sortBy=back", &["c", "b", "a"]);
        check_order("sortBy=back&direction=desc", &["a", "b", "c"]);
    }

    #[test]
    fn total_count_is_returned_only_on_request() {
        let total =
            |query| ListQuery::new(Some(query)).paginate(vec![1, 2, 3]).expect("a page").total;
        assert_eq!((total("per_page=1"), total("per_page=1&total=true")), (None, Some(3)));
    }

    #[test]
    fn name_filter_matches_listed_names_or_all_if_absent() {
        let wish = ListQuery::new(Some("name=a%40file&name=b"));
        assert!(wish.matches_name("a@file") && wish.matches_name("b") && !wish.matches_name("c"));
        assert!(ListQuery::default().matches_name("c"));
    }

    #[test]
    fn query_parameters_are_percent_decoded() {
        let wish =
            ListQuery::new(Some("search=a%40b+c&status=Enabled&direction=desc&sortBy=x&search=y"));
        assert!(wish.matches_search(&["zz", "xA@B Cx"]));
        assert!(!wish.matches_search(&["a@b"]));
        assert!(wish.matches_status("enabled"));
        assert!(!wish.matches_status("warning"));
        assert_eq!((wish.sort_by.as_str(), wish.direction), ("x", SortDirection::Descending));
        assert_eq!(ListQuery::new(Some("search=%zz&status=a;b")), ListQuery::default());
    }
}
