//! Finds elements and attributes in the XML responses of AWS and DNS providers. A search ends at
//! the first syntax error. Custom entities are not expanded.

use std::borrow::Cow;

use quick_xml::Reader;
pub use quick_xml::escape::escape;
use quick_xml::events::Event;
use quick_xml::events::attributes::Attributes;

/// Returns the raw contents of all complete elements called `name`, in document order.
pub fn element_contents<'a>(text: &'a str, name: &str) -> Vec<&'a str> {
    find_elements(text, name).map(|(_, content)| content).collect()
}

/// Returns the raw attributes of all complete elements called `name`.
pub fn element_attributes<'a>(text: &'a str, name: &str) -> Vec<&'a str> {
    find_elements(text, name).map(|(attributes, _)| attributes).collect()
}

/// Returns the text of the first element called `name`, or an empty string.
pub fn element_text(text: &str, name: &str) -> String {
    find_elements(text, name).next().map(|(_, content)| unescape(content)).unwrap_or_default()
}

/// Returns the value of an attribute in a result of [`element_attributes`].
pub fn attribute(tag: &str, name: &str) -> Option<String> {
    let found =
        Attributes::new(tag, 0).with_checks(false).flatten().find(|it| it.key.as_ref() == name)?;
    Some(unescape(&found.value))
}

/// Decodes entity and character references. A text with an invalid one is returned unchanged.
pub fn unescape(text: &str) -> String {
    quick_xml::escape::unescape(text).map_or_else(|_| text.to_owned(), Cow::into_owned)
}

fn find_elements<'a>(text: &'a str, name: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    // The reader's offsets do not count a byte order mark.
    let text = text.trim_start_matches('\u{feff}');
    let mut reader = Reader::from_str(text);
    reader.config_mut().allow_dangling_amp = true;
    std::iter::from_fn(move || {
        loop {
            let name_start = reader.buffer_position() as usize + 1;
            let (length, content) = match reader.read_event().ok()? {
                Event::Start(tag) if tag.name().as_ref() == name => {
                    (tag.len(), reader.read_to_end(tag.name()).ok()?)
                }
                Event::Empty(tag) if tag.name().as_ref() == name => (tag.len(), 0..0),
                Event::Eof => return None,
                _ => continue,
            };
            let attributes = text.get(name_start + name.len()..name_start + length)?;
            return Some((attributes, text.get(content.start as usize..content.end as usize)?));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xml_element_text_and_attribute_values_are_extracted_by_name() {
        let text = "<a><b>1</b><b>&quot;2&quot;</b><c Name=\"x&amp;y\" TTL=\"60\" /></a>";
        assert_eq!(element_contents(text, "b"), ["1", "&quot;2&quot;"]);
        let tags = element_attributes(text, "c");
        assert_eq!(attribute(tags[0], "Name").as_deref(), Some("x&y"));
        assert_eq!(attribute(tags[0], "Missing"), None);
        assert_eq!(unescape(&escape("<\"&>")), "<\"&>");
    }

    #[test]
    fn bom_comments_entities_and_whitespace_are_parsed() {
        let text = "\u{feff}<a>\r\n<!-- <c Name=\"no\"/> --> &lt;<c\nFriendlyName=\"b\" Name = 'x>&#39;'>\n&#x41;</c ></a>";
        assert_eq!(attribute(element_attributes(text, "c")[0], "Name").as_deref(), Some("x>'"));
        assert_eq!(element_text(text, "c"), "\nA");
        assert_eq!(
            element_attributes("<a>\n  <c b='1'/>\n  <c b='2'/></a>", "c"),
            [" b='1'", " b='2'"]
        );
    }

    #[test]
    fn a_truncated_or_malformed_element_is_not_found() {
        for text in ["<a b='1'><c/>", "<a b='1'><c></d></a>", "<a b='1'><c d='/></a>"] {
            assert!(element_attributes(text, "a").is_empty(), "{text}");
        }
    }
}
