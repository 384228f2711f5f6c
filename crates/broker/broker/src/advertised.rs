//! The placeholders in an advertised address.

/// Fills in `{id}` and `{NUMBER+id}`. Any other placeholder stays as it is.
pub(crate) fn addressed(template: &str, id: i32) -> String {
    let (mut text, mut rest) = (String::new(), template);
    while let Some((before, (inner, after))) =
        rest.split_once('{').and_then(|(before, after)| Some((before, after.split_once('}')?)))
    {
        let sum = match inner.split_once('+') {
            Some((number, "id")) => number.parse::<i32>().ok().and_then(|number| number.checked_add(id)),
            _ => (inner == "id").then_some(id),
        };
        text.push_str(before);
        text.push_str(&sum.map_or_else(|| format!("{{{inner}}}"), |sum| sum.to_string()));
        rest = after;
    }
    text + rest
}
