//! Expands the workspace's `macro_rules!`, which define such types as `Offset` and `ErrorCode`.

use std::collections::BTreeMap;

use quote::ToTokens;
use syn::ext::IdentExt as _;
use syn::parse::discouraged::Speculative as _;
use syn::parse::{Parse, ParseBuffer, ParseStream};
use syn::{Ident, Macro, Result, Token, token};

/// The source text that `call` stands for.
pub(super) fn expand(definition: &Macro, call: &Macro) -> Result<String> {
    let rules = definition.parse_body_with(|input: ParseStream<'_>| {
        let mut rules = Vec::new();
        while !input.is_empty() {
            let pattern = pieces(&group(input)?.1, true)?;
            input.parse::<Token![=>]>()?;
            rules.push((pattern, pieces(&group(input)?.1, false)?));
            input.parse::<Option<Token![;]>>()?;
        }
        Ok(rules)
    })?;
    for (pattern, template) in rules {
        if let Ok(captures) = call.parse_body_with(|input: ParseStream<'_>| capture(&pattern, input, &[])) {
            return Ok(transcribe(&template, &captures, &[]));
        }
    }
    Err(syn::Error::new_spanned(call, "no rule matches"))
}

/// A part of a rule's pattern or template.
enum Piece {
    Token(String),
    Group([char; 2], Vec<Piece>),
    Variable { name: String, fragment: String },
    Repetition { body: Vec<Piece>, separator: String },
}

/// Each variable's text, by its name and its index in each repetition around it.
type Captures = BTreeMap<(String, Vec<usize>), String>;

fn pieces(input: ParseStream<'_>, is_pattern: bool) -> Result<Vec<Piece>> {
    let mut all = Vec::new();
    while !input.is_empty() {
        all.push(if let Ok((delimiters, inner)) = group(input) {
            Piece::Group(delimiters, pieces(&inner, is_pattern)?)
        } else if input.parse::<Option<Token![$]>>()?.is_none() {
            Piece::Token(next_token(input)?)
        } else if let Ok((_, inner)) = group(input) {
            let mut separator = String::new();
            while !separator.ends_with(['*', '+', '?']) {
                separator += &next_token(input)?;
            }
            separator.pop();
            Piece::Repetition { body: pieces(&inner, is_pattern)?, separator }
        } else {
            let (name, mut fragment) = (next_token(input)?, String::new());
            if is_pattern {
                input.parse::<Token![:]>()?;
                fragment = next_token(input)?;
            }
            Piece::Variable { name, fragment }
        });
    }
    Ok(all)
}

fn capture(pattern: &[Piece], input: ParseStream<'_>, indexes: &[usize]) -> Result<Captures> {
    let mut captures = Captures::new();
    let require = |holds: bool| if holds { Ok(()) } else { Err(input.error("the rule does not match")) };
    for piece in pattern {
        match piece {
            Piece::Token(text) => require(next_token(input)? == *text)?,
            Piece::Group(delimiters, body) => {
                let (found, inner) = group(input)?;
                captures.extend(capture(body, &inner, indexes)?);
                require(found == *delimiters && inner.is_empty())?;
            }
            Piece::Variable { name, fragment } => {
                captures.insert((name.clone(), indexes.to_vec()), parse_fragment(fragment, input)?);
            }
            Piece::Repetition { body, separator } => {
                for index in (0..).take_while(|_| !input.is_empty()) {
                    let ahead = input.fork();
                    if index > 0 && !separator.is_empty() && next_token(&ahead)? != *separator {
                        break;
                    }
                    let Ok(more) = capture(body, &ahead, &[indexes, &[index]].concat()) else { break };
                    captures.extend(more);
                    input.advance_to(&ahead);
                }
            }
        }
    }
    Ok(captures)
}

fn parse_fragment(fragment: &str, input: ParseStream<'_>) -> Result<String> {
    fn text<T: Parse + ToTokens>(input: ParseStream<'_>) -> Result<String> {
        Ok(format!(" {} ", input.parse::<T>()?.to_token_stream()))
    }
    match fragment.trim() {
        "ident" => Ok(format!("{} ", Ident::parse_any(input)?)),
        "block" => text::<syn::Block>(input),
        "expr" => text::<syn::Expr>(input),
        "item" => text::<syn::Item>(input),
        "lifetime" => text::<syn::Lifetime>(input),
        "literal" => text::<syn::Lit>(input),
        "meta" => text::<syn::Meta>(input),
        "pat" => Ok(format!(" {} ", syn::Pat::parse_multi(input)?.to_token_stream())),
        "path" | "ty" => text::<syn::Type>(input),
        "vis" => text::<syn::Visibility>(input),
        _ => next_token(input),
    }
}

fn transcribe(template: &[Piece], captures: &Captures, indexes: &[usize]) -> String {
    let texts = template.iter().map(|piece| match piece {
        Piece::Token(text) => text.clone(),
        Piece::Group([open, close], body) => format!("{open}{}{close}", transcribe(body, captures, indexes)),
        Piece::Variable { name, .. } => {
            let at_depth = |depth: usize| captures.get(&(name.clone(), indexes[..depth].to_vec()));
            // Only `$crate` has no capture.
            (0..=indexes.len()).find_map(at_depth).unwrap_or(name).clone()
        }
        Piece::Repetition { body, separator } => {
            let rounds = (0..).map(|index| [indexes, &[index]].concat());
            let rounds = rounds.take_while(|round| is_captured(body, captures, round));
            rounds.map(|round| transcribe(body, captures, &round)).collect::<Vec<_>>().join(separator)
        }
    });
    texts.collect()
}

fn is_captured(template: &[Piece], captures: &Captures, indexes: &[usize]) -> bool {
    template.iter().any(|piece| match piece {
        Piece::Token(_) => false,
        Piece::Group(_, body) | Piece::Repetition { body, .. } => is_captured(body, captures, indexes),
        Piece::Variable { name, .. } => {
            let next = captures.range((name.clone(), indexes.to_vec())..).next();
            next.is_some_and(|((found, at), _)| found == name && at.starts_with(indexes))
        }
    })
}

fn group<'a>(input: &ParseBuffer<'a>) -> Result<([char; 2], ParseBuffer<'a>)> {
    let inner;
    if input.peek(token::Paren) {
        syn::parenthesized!(inner in input);
        Ok((['(', ')'], inner))
    } else if input.peek(token::Bracket) {
        syn::bracketed!(inner in input);
        Ok((['[', ']'], inner))
    } else {
        syn::braced!(inner in input);
        Ok((['{', '}'], inner))
    }
}

/// A word ends with a space. Punctuation does not, so that `::` and `'a` join again.
fn next_token(input: ParseStream<'_>) -> Result<String> {
    let text = input.step(|cursor| cursor.token_tree().ok_or_else(|| cursor.error("no token")))?.to_string();
    let is_punctuation = text.chars().all(|one| one.is_ascii_punctuation() && one != '_');
    Ok(if is_punctuation { text } else { text + " " })
}
