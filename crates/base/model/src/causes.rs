//! The chain of an error's causes. An error's `Display` does not repeat its source, so whoever reports it adds them.

use std::error::Error;

/// The causes of `error`, outermost first, without `error` itself.
pub fn of(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source())
}

/// `error`, and then its causes.
pub fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::once(error).chain(of(error))
}

/// `error` and all its causes on one line, separated by colons.
#[must_use]
pub fn one_line(error: &dyn Error) -> String {
    of(error).fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// As [`one_line`], for errors of other libraries that quote their source: a cause that the text already ends with is left out.
#[must_use]
pub fn one_line_without_repeats(error: &dyn Error) -> String {
    let causes = of(error).map(ToString::to_string);
    causes.fold(
        error.to_string(),
        |text, cause| if text.ends_with(&cause) { text } else { format!("{text}: {cause}") },
    )
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    #[derive(Debug)]
    struct Layer(&'static str, Option<Box<Layer>>);

    impl fmt::Display for Layer {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Layer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            self.1.as_deref().map(|source| source as _)
        }
    }

    fn nested([outer, middle, inner]: [&'static str; 3]) -> Layer {
        Layer(outer, Some(Box::new(Layer(middle, Some(Box::new(Layer(inner, None)))))))
    }

    #[test]
    fn causes_come_outermost_first() {
        let error = nested(["a", "b", "c"]);
        assert_eq!(of(&error).map(ToString::to_string).collect::<Vec<_>>(), ["b", "c"]);
        assert_eq!(chain(&error).map(ToString::to_string).collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(one_line(&Layer("alone", None)), "alone");
    }

    #[test]
    fn a_quoted_cause_can_be_left_out() {
        let error = nested(["cannot connect: timed out", "timed out", "no route"]);
        assert_eq!(one_line(&error), "cannot connect: timed out: timed out: no route");
        assert_eq!(one_line_without_repeats(&error), "cannot connect: timed out: no route");
    }
}
