//! Rewrites scanned text that the parser would refuse. Every statement stays on its line.

pub(super) struct Rewritten {
    pub text: String,
    /// The options that were taken out, without white space.
    pub removed: Vec<String>,
}

/// Takes out the custom options, which have no effect on records.
pub(super) fn without_custom_options(text: &str) -> Rewritten {
    without_options(text, |name| name == "(")
}

/// An edition's text as proto3, which has the same grammar but for defaults and the quotes around reserved names.
pub(super) fn edition_as_proto3(text: &str) -> Rewritten {
    let Rewritten { text, removed } = without_options(text, |name| name == "default");
    let (mut out, mut statement, mut words) = (String::new(), "", 0);
    let all = tokens(&text);
    for (at, token) in all.iter().enumerate() {
        let word = token.trim();
        if words == 0 {
            statement = word;
        }
        let is_last = || all.get(at + 1).is_some_and(|next| matches!(next.trim(), "," | ";"));
        let is_name = word.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
        match (at, statement) {
            (0, _) => out += &token.replace(word, "syntax"),
            (2, _) => out += &token.replace(word, "'proto3'"),
            (_, "reserved") if is_name && is_last() && all[at - 1].trim() != "to" => {
                out += &token.replace(word, &format!("'{word}'"));
            }
            _ => out += token,
        }
        words = if matches!(word, ";" | "{" | "}") { 0 } else { words + 1 };
    }
    Rewritten { text: out, removed }
}

/// The name of the edition that a text declares.
pub(super) fn edition(text: &str) -> Option<&str> {
    let rest = text.trim_start().strip_prefix("edition")?.trim_start().strip_prefix('=')?;
    Some(rest.split(';').next()?.trim().trim_matches(['"', '\'']))
}

/// `is_unwanted` gets the first token of each option's name.
fn without_options(text: &str, is_unwanted: impl Fn(&str) -> bool) -> Rewritten {
    let (all, mut out) = (tokens(text), Rewritten { text: String::new(), removed: Vec::new() });
    let (mut rest, mut starts_statement) = (&all[..], true);
    while let [first, after @ ..] = rest {
        let word = first.trim();
        if word == "option" && starts_statement {
            let (option, tail) = rest.split_at((length_before(rest, &[";"]) + 1).min(rest.len()));
            match after.first() {
                Some(name) if is_unwanted(name.trim()) => out.remove(option),
                _ => out.text += &option.concat(),
            }
            rest = tail;
            continue;
        }
        (rest, starts_statement) = (after, matches!(word, ";" | "{" | "}"));
        if word != "[" {
            out.text += first;
            continue;
        }
        let mut kept = Vec::new();
        while let Some(name) = rest.first() {
            let (option, tail) = rest.split_at(length_before(rest, &[",", "]"]));
            if is_unwanted(name.trim()) {
                out.remove(option)
            } else {
                kept.push(option.concat())
            }
            rest = tail.get(1..).unwrap_or_default();
            if tail.first().is_none_or(|end| end.trim() == "]") {
                break;
            }
        }
        if !kept.is_empty() {
            out.text += &format!("{first}{}]", kept.join(","));
        }
    }
    out
}

impl Rewritten {
    fn remove(&mut self, option: &[&str]) {
        self.text.extend(option.concat().matches('\n'));
        // The word before it tells the same option on two fields apart.
        let owner =
            self.text.trim_end().rsplit(|one: char| !one.is_ascii_alphanumeric()).next().unwrap_or_default();
        self.removed.push([owner].into_iter().chain(option.iter().map(|token| token.trim())).collect());
    }
}

/// The number of tokens before the first of `ends` that is outside brackets.
fn length_before(tokens: &[&str], ends: &[&str]) -> usize {
    let mut depth = 0_usize;
    let end = tokens.iter().position(|token| {
        let word = token.trim();
        let is_end = depth == 0 && ends.contains(&word);
        match word {
            "{" | "[" | "<" => depth += 1,
            "}" | "]" | ">" => depth = depth.saturating_sub(1),
            _ => {}
        }
        is_end
    });
    end.unwrap_or(tokens.len())
}

/// Words, strings and single characters, each with the white space before it. Scanned text is ASCII.
fn tokens(text: &str) -> Vec<&str> {
    let is_word = |one: char| one.is_ascii_alphanumeric() || one == '_';
    let (mut rest, mut tokens) = (text, Vec::new());
    while let Some(first) = rest.trim_start().chars().next() {
        let inner = &rest.trim_start()[1..];
        let mut is_escaped = false;
        let mut closes = |one| {
            let closes = one == first && !is_escaped;
            is_escaped = one == '\\' && !is_escaped;
            closes
        };
        let more = match first {
            '"' | '\'' => inner.find(&mut closes).map_or(inner.len(), |end| end + 1),
            _ if is_word(first) => inner.find(|one| !is_word(one)).unwrap_or(inner.len()),
            _ => 0,
        };
        let token;
        (token, rest) = rest.split_at(rest.len() - inner.len() + more);
        tokens.push(token);
    }
    tokens
}
