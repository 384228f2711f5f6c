//! The guard's own tests: small crates with planted breaks, and with changes that are allowed.

use std::fs;

use anyhow::Result;

use super::compare::{self, Api};

/// A released source, a part of it, what replaces that part, and the guard's report.
type Case = (&'static str, &'static str, &'static str, &'static str);

const STRUCT: &str = "#[derive(Clone)] pub struct S { pub a: u8, }";
const ENUM: &str = "pub enum E { A { a: u8 }, B = 1, }";
const TRAIT: &str = "pub trait T { fn a(&self); fn b(&self) {} }";
const METHOD: &str = "pub struct S; impl S { pub const fn f(a: u8) {} }";
const MACRO: &str =
    "macro_rules! m { ($e:ident: $($v:ident),*) => { pub enum $e { $($v),* } } } m!(E: A, B);";
const FEATURES: &str = "pub fn f() {} @a/Cargo.toml [features]\ndefault = ['x']\nx = []\ny = []";
const SCHEMA: &str = "@a/schema/ping.txt request\n  id int32 0+ # Which.\n";

#[rustfmt::skip]
const BREAKS: &[Case] = &[
    (STRUCT, "pub struct", "pub(crate) struct", "a::S: the path is gone"),
    (STRUCT, "pub a: u8,", "", "a::S: field a is gone"),
    (STRUCT, "u8", "u16", "a::S: field a was `u8`, and is `u16`"),
    (STRUCT, ",", ", pub b: u8", "a::S: field b is new"),
    (STRUCT, ",", ", #[doc(hidden)] pub b: u8", "a::S: field b is new"),
    (STRUCT, ",", ", b: u8", "a::S: exhaustiveness is gone"),
    (STRUCT, "pub struct", "#[non_exhaustive] pub struct", "a::S: exhaustiveness is gone"),
    (STRUCT, "Clone", "Debug", "a::S: impl Clone is gone"),
    (STRUCT, "S", "S<T>", "a::S: declaration was `struct`, and is `struct<T>`"),
    (ENUM, "1,", "1, C(u8)", "a::E: variant C is new"),
    (ENUM, "u8", "u8, b: u8", "a::E: field b of A is new"),
    (ENUM, "1", "2", "a::E: variant B was `1`, and is `2`"),
    (ENUM, "pub", "#[non_exhaustive] pub", "a::E: exhaustiveness is gone"),
    (ENUM, "A", "#[non_exhaustive] A", "a::E: exhaustiveness of A is gone"),
    (TRAIT, ";", "; fn c(&self);", "a::T: fn c is new"),
    (TRAIT, ";", "; type C;", "a::T: type C is new"),
    (TRAIT, " {}", ";", "a::T: fn b has lost its default"),
    (TRAIT, ";", "; fn c<C>(&self) {}", "a::T: dyn compatibility is gone"),
    (TRAIT, "T", "T: Send", "a::T: declaration was `trait:`, and is `trait: Send`"),
    (METHOD, "u8", "u8, b: u8", "a::S: fn f was `fn(u8)`, and is `fn(u8, u8)`"),
    (METHOD, "const", "", "a::S: fn f as const is gone"),
    (METHOD, "impl", "#[cfg(feature = \"x\")] impl", "a::S: fn f needs the feature x; a::S: fn f as const needs the feature x"),
    (MACRO, "B", "B, C", "a::E: variant C is new"),
    (FEATURES, "y = []", "", "a: feature y is gone"),
    (FEATURES, "'x'", "", "a: feature x in default is gone"),
    (FEATURES, "pub", "#[cfg(feature = \"y\")] pub", "a::f: the path needs the feature y"),
    (SCHEMA, "Which.", "\n  more bool", "a: ping.request.more is new"),
    (SCHEMA, "0+", "null", "a: ping.request.id was `int32`, and is `int32 null`"),
    ("fn f() {\n    1\n}\npub enum E {\n    A,\n}", "A", "A, B", "a::E: variant B is new"),
    ("pub async fn f() {}", "async", "", "a::f: signature was `async fn()`, and is `fn()`"),
    ("pub fn f<T>() {}", "T", "T: Eq", "a::f: signature was `fn()<T>`, and is `fn()<T> where T: Eq`"),
    ("use x::T; pub const C: T = 0;", "x", "y", "a::C: declaration was `const x::T`, and is `const y::T`"),
    ("pub enum E { A(#[from] u8) }", "#[from]", "", "a::E: impl From<u8> is gone"),
    ("pub struct S; impl From<S> for u8 {}", "u8", "u16", "a::S: impl From<a::S> for u8 is gone"),
    ("pub struct S; impl Deref for S { type Target = u8; }", "u8", "i8", "a::S: impl Deref, type Target was `u8`, and is `i8`"),
    ("mod m { pub struct S(pub u8); } pub fn f() -> m::S {}", "u8", "i8", "a::m::S: field 0 was `u8`, and is `i8`"),
    ("mod f { pub fn f() {} } pub use f::f;", "()", "(a: u8)", "a::f: signature was `fn()`, and is `fn(u8)`"),
    ("pub struct S; pub mod m { pub use super::S; }", "use super::", "struct ", "a::m::S: the path now names a::m::S"),
    ("pub enum E {}", "pub enum E {}", "pub use b::E; @b/src/lib.rs //! Internal.\npub enum E { A }", "a::E: variant A is new"),
];

#[rustfmt::skip]
const ALLOWED: &[Case] = &[
    (STRUCT, "Clone", "Debug, Clone", ""),
    (STRUCT, "#[derive(Clone)]", "impl std::clone::Clone for S {}", ""),
    (STRUCT, "#", "pub use b::*; @b/src/lib.rs #", ""),
    (ENUM, "pub enum E", "pub type E = F; pub enum F", ""),
    (TRAIT, ";", " {} fn c(&self) {}", ""),
    (METHOD, "a: u8", "mut b: u8,", ""),
    (MACRO, "m!(E: A, B);", "pub enum E { A, B }", ""),
    ("pub fn f() {}", "pub", "@a/Cargo.toml features = { default = ['x'], x = [] }@a/src/lib.rs #[cfg(feature = \"x\")] pub", ""),
    (SCHEMA, "0+ # Which.", "0-3\nresponse\n  id int32", ""),
    ("pub struct S { a: u8 }", "u8", "i8, pub b: u8", ""),
    ("#[non_exhaustive] pub enum E { A }", "A", "A, B", ""),
    ("#[doc(hidden)] pub mod m { pub struct S; }", "S", "R", ""),
    ("mod m { #[doc(hidden)] pub struct S; } pub use m::S;", "S", "R", ""),
    ("pub struct S; impl S { #[doc(hidden)] pub fn f() {} }", "f()", "g()", ""),
    ("pub use b as m; @b/src/lib.rs //! Internal.\npub struct S;", "S", "R", ""),
    ("pub struct S; trait T {} impl T for S {}", "T", "U", ""),
    ("mod m { pub trait S {} } pub trait T: m::S { fn a(); }", ";", "; fn b();", ""),
    ("pub fn f<T: Eq>() {}", ": Eq>()", ">() where T: Eq", ""),
    ("pub struct S; impl S { pub fn f() -> S {} }", "-> S", "-> Self", ""),
    ("pub fn f(s: S) {} pub struct S;", "pub struct S", "pub use b::R as S; @b/src/lib.rs pub struct R", ""),
];

#[test]
fn each_break_is_reported() -> Result<()> {
    check(BREAKS)
}

#[test]
fn compatible_changes_pass() -> Result<()> {
    check(ALLOWED)
}

#[test]
fn hiding_a_released_type_does_not_free_it() -> Result<()> {
    let first = api("", "pub enum E {}", None)?;
    let second = api("", "#[doc(hidden)] pub enum E { A(u8) }", Some(&first))?;
    let breaks = second.broken_by(&api("", "#[doc(hidden)] pub enum E { A(i8) }", None)?);
    assert_eq!(compare::lines(&breaks), ["a::E: field 0 of A was `u8`, and is `i8`"]);
    Ok(())
}

/// In every case the crates also move to another folder.
fn check(cases: &[Case]) -> Result<()> {
    for (released, part, replacement, expected) in cases {
        let changed = released.replace(part, replacement);
        assert_ne!(changed, *released);
        let breaks = api("", released, None)?.broken_by(&api("group/moved-", &changed, None)?);
        assert_eq!(compare::lines(&breaks).join("; "), *expected, "{changed}");
    }
    Ok(())
}

/// The crates `a` and `b`, in folders with this prefix. `source` begins in `a`'s library, and `@FILE` switches to another file.
fn api(prefix: &str, source: &str, previous: Option<&Api>) -> Result<Api> {
    let dir = tempfile::tempdir()?;
    let files =
        format!("a/Cargo.toml package.name = 'a'\n@b/Cargo.toml package.name = 'b'\n@a/src/lib.rs {source}");
    for (name, text) in files.split('@').filter_map(|file| file.split_once(' ')) {
        let path = dir.path().join(format!("crates/{prefix}{name}"));
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(&path, fs::read_to_string(&path).unwrap_or_default() + text)?;
    }
    Api::read(dir.path(), previous)
}
