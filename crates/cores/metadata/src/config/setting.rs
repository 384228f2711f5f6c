//! The declaration of a setting, and the typed key by which code reads it.

use std::{fmt, marker::PhantomData, time::Duration};

use super::{Bound, Change, ConfigDef, InvalidConfig, Kind, parse_boolean, split_list};

/// The default of a setting that has none: Kafka's null.
pub(super) const UNSET: &str = "";
/// The default of a limit that is off.
pub(super) const NO_LIMIT: &str = "9223372036854775807";

/// A kind of node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// `semel-broker`.
    Broker,
    /// `semel-controller`.
    Controller,
    /// `semel-group-coordinator`.
    GroupCoordinator,
    /// `semel-transaction-coordinator`.
    TransactionCoordinator,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Broker => "broker",
            Self::Controller => "controller",
            Self::GroupCoordinator => "group coordinator",
            Self::TransactionCoordinator => "transaction coordinator",
        })
    }
}

/// The unit of a bare number. A value may name another: `30d`, `1GiB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A count, or no number.
    None,
    /// Milliseconds.
    Millis,
    /// Seconds.
    Seconds,
    /// Minutes.
    Minutes,
    /// Hours.
    Hours,
    /// Bytes.
    Bytes,
    /// Bytes a second.
    BytesPerSecond,
}

/// The files in which a setting acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Any node's: the controllers pass it on to the role that decides.
    Cluster,
    /// A broker's own, which it reads before it has metadata.
    Node,
}

/// Whether Semel acts on a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// It does, as Kafka does.
    Acts,
    /// It has no meaning here: any value is accepted.
    NoEffect,
    /// Semel always behaves as by the default. A file with another value gets a warning.
    Unsupported,
    /// Unsupported, and safety or security rests on it: a broker or controller does not start with another value.
    Critical,
}

/// The declaration of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Setting {
    /// Name, type, default, bounds, whether it may change while running, and its sentence.
    pub def: ConfigDef,
    /// The unit of its number.
    pub unit: Unit,
    /// The role that acts on it.
    pub role: Role,
    /// The files in which it acts.
    pub scope: Scope,
    /// Whether it acts.
    pub support: Support,
    /// A released version took any text for it, so a value that cannot be read must not stop a start.
    pub(super) is_lenient: bool,
}

/// A setting with the type of its value.
#[derive(Debug)]
pub struct Key<T> {
    pub(super) setting: &'static Setting,
    pub(super) value: PhantomData<T>,
}

impl<T> Clone for Key<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Key<T> {}

impl<T> Key<T> {
    /// Kafka's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.setting.def.name
    }

    /// Its value where nobody has given one.
    #[must_use]
    pub fn default_value(self) -> T
    where
        T: Value,
    {
        T::read(self.setting.def.default).unwrap_or_default()
    }
}

/// The type of a setting's value.
pub trait Value: Default {
    /// How it is written.
    const KIND: Kind;

    /// From its canonical text.
    fn read(text: &str) -> Option<Self>;
}

macro_rules! values {
    ($($type:ty: $kind:ident, $read:expr;)*) => {$(
        impl Value for $type {
            const KIND: Kind = Kind::$kind;

            fn read(text: &str) -> Option<Self> {
                $read(text)
            }
        }
    )*};
}

values! {
    bool: Boolean, parse_boolean;
    Option<bool>: Boolean, |text| Some(parse_boolean(text));
    i32: Int, |text| i64::read(text).map(|number| i32::try_from(number).unwrap_or(if number < 0 { i32::MIN } else { i32::MAX }));
    i64: Long, |text: &str| text.parse().ok();
    Option<i64>: Long, |text| Some(i64::read(text));
    f64: Double, |text: &str| text.parse().ok();
    String: String, |text: &str| Some(text.to_owned());
    Vec<String>: List, |text| Some(split_list(text).map(str::to_owned).collect());
}

/// Declares a table of settings, sorted by name, and a key for each. A key's doc comment is the setting's sentence.
macro_rules! settings {
    ($table:ident, $defs:ident; $($(#[doc = $doc:literal])+ $key:ident: $type:ty = $setting:expr;)*) => {
        $(
            $(#[doc = $doc])+
            pub const $key: super::Key<$type> = super::Key {
                setting: &$setting.finish(<$type as super::Value>::KIND, concat!($($doc),+)),
                value: std::marker::PhantomData,
            };
        )*
        /// Every setting of this table, by name.
        pub const $table: &[&super::Setting] = &[$($key.setting),*];
        /// The definition of each, by name.
        pub const $defs: &[super::ConfigDef] = &[$($key.setting.def),*];
    };
}
pub(super) use settings;

/// A setting without a unit that brokers act on, and that only a file changes.
pub(super) const fn plain(name: &'static str, default: &'static str) -> Setting {
    let (kind, bound, change) = (Kind::String, Bound::Any, Change::ReadOnly);
    Setting {
        def: ConfigDef { name, kind, default, bound, change, broker_defaults: &[], doc: "" },
        unit: Unit::None,
        role: Role::Broker,
        scope: Scope::Cluster,
        support: Support::Acts,
        is_lenient: false,
    }
}

macro_rules! units {
    ($($name:ident: $unit:ident),*) => {$(
        pub(super) const fn $name(name: &'static str, default: &'static str) -> Setting {
            Setting { unit: Unit::$unit, ..plain(name, default) }
        }
    )*};
}

units!(millis: Millis, seconds: Seconds, minutes: Minutes, hours: Hours, bytes: Bytes, bytes_per_second: BytesPerSecond);

impl Setting {
    /// A value as it is stored and reported: `30d` as a number in the setting's unit, `ZSTD` as `zstd`.
    ///
    /// Errors: [`InvalidConfig`] if it is not of the type or not within the bounds.
    pub fn canonical(&self, value: &str) -> Result<String, InvalidConfig> {
        let value = self.normalized(value)?;
        if !value.is_empty() || !self.def.default.is_empty() {
            self.def.validate(&value)?;
        }
        Ok(value)
    }

    /// As [`canonical`](Self::canonical), without a look at the bounds.
    pub(super) fn normalized(&self, value: &str) -> Result<String, InvalidConfig> {
        let (def, value) = (&self.def, value.trim());
        let word = |given: &str| match def.bound {
            Bound::OneOf(words) => words.iter().copied().find(|word| word.eq_ignore_ascii_case(given)),
            _ => None,
        };
        Ok(match def.kind {
            _ if value.is_empty() && def.default.is_empty() => String::new(),
            Kind::Int | Kind::Long => self.number(value)?.to_string(),
            Kind::Boolean => {
                parse_boolean(value).ok_or_else(|| def.wrong_type(value, "boolean"))?.to_string()
            }
            Kind::Double => {
                // Java also reads the type suffix of a literal, as in `0.5d`.
                let bare = value.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(value);
                let number = [value, bare].into_iter().find(|text| text.parse::<f64>().is_ok());
                number.ok_or_else(|| def.wrong_type(value, "number"))?.to_owned()
            }
            Kind::String => word(value).unwrap_or(value).to_owned(),
            Kind::List => semel_model::input::list(value)
                .map(|one| word(one).unwrap_or(one))
                .collect::<Vec<_>>()
                .join(","),
        })
    }

    fn number(&self, value: &str) -> Result<i64, InvalidConfig> {
        let unreadable = |why: String| self.def.out_of_bounds(value, why);
        let (unit, name) = match (semel_model::input::integer(value), self.unit) {
            (Ok(number), _) => return Ok(number),
            (Err(why @ semel_model::input::QuantityError::TooLarge), _) | (Err(why), Unit::None) => {
                return Err(unreadable(why.to_string()));
            }
            (_, Unit::Bytes | Unit::BytesPerSecond) => {
                let size =
                    value.strip_suffix("/s").filter(|_| self.unit == Unit::BytesPerSecond).unwrap_or(value);
                return semel_model::input::size(size)
                    .map(u64::cast_signed)
                    .map_err(|why| unreadable(why.to_string()));
            }
            (_, Unit::Millis) => (Duration::from_millis(1), "milliseconds"),
            (_, Unit::Seconds) => (Duration::from_secs(1), "seconds"),
            (_, Unit::Minutes) => (Duration::from_mins(1), "minutes"),
            (_, Unit::Hours) => (Duration::from_hours(1), "hours"),
        };
        let nanos =
            semel_model::input::duration(value, unit).map_err(|why| unreadable(why.to_string()))?.as_nanos();
        // Rounded down, 30 minutes would be a retention of 0 hours.
        if nanos % unit.as_nanos() != 0 {
            return Err(unreadable(format!("must be a whole number of {name}")));
        }
        i64::try_from(nanos / unit.as_nanos()).map_err(|_| unreadable("the number is too large".to_owned()))
    }

    /// What counts in place of a value that cannot be read, where the default would delete records.
    pub(super) fn safe_value(&self) -> Option<&'static str> {
        match self.def.name.strip_prefix("log.").unwrap_or(self.def.name) {
            "retention.ms" | "retention.minutes" | "retention.hours" => Some("-1"),
            "offsets.retention.minutes" => Some("2147483647"),
            "cleanup.policy" => Some(""),
            _ => None,
        }
    }

    pub(super) const fn bound(mut self, bound: Bound) -> Self {
        self.def.bound = bound;
        self
    }

    pub(super) const fn within(self, least: i64, most: i64) -> Self {
        self.bound(Bound::Range(least, most))
    }

    pub(super) const fn at_least(self, least: i64) -> Self {
        self.within(least, i64::MAX)
    }

    pub(super) const fn one_of(self, words: &'static [&'static str]) -> Self {
        self.bound(Bound::OneOf(words))
    }

    /// It may change while nodes run.
    pub(super) const fn live(mut self) -> Self {
        self.def.change = Change::Dynamic;
        self
    }

    /// Its default is the first of these broker settings that is given, times its factor.
    pub(super) const fn or_broker(mut self, names: &'static [(&'static str, i64)]) -> Self {
        self.def.broker_defaults = names;
        self
    }

    pub(super) const fn decided_by(self, role: Role) -> Self {
        Self { role, ..self }
    }

    pub(super) const fn of_node(self) -> Self {
        Self { scope: Scope::Node, ..self }
    }

    pub(super) const fn lenient(self) -> Self {
        Self { is_lenient: true, ..self }
    }

    pub(super) const fn no_effect(self) -> Self {
        Self { support: Support::NoEffect, ..self }
    }

    pub(super) const fn unsupported(mut self) -> Self {
        self.def.change = Change::DefaultOnly;
        Self { support: Support::Unsupported, ..self }
    }

    pub(super) const fn finish(mut self, kind: Kind, doc: &'static str) -> Self {
        (self.def.kind, self.def.doc) = (kind, doc.trim_ascii_start());
        if let (Kind::Int, Bound::Range(least, i64::MAX)) = (kind, self.def.bound) {
            self.def.bound = Bound::Range(least, i32::MAX as i64);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use crate::config::broker_setting;

    #[test]
    fn values_are_read_as_people_type_them() {
        for (name, given, expected) in [
            ("log.retention.ms", "30d", Ok("2592000000")),
            ("log.retention.ms", " 2_592_000_000 ", Ok("2592000000")),
            ("log.retention.ms", "-1", Ok("-1")),
            ("log.retention.ms", "", Ok("")),
            ("log.retention.ms", "-2", Err("at least -1")),
            ("log.retention.ms", "1M", Err("minutes or months")),
            ("log.retention.ms", "a month", Err("expected a duration")),
            ("log.retention.hours", "2 weeks", Ok("336")),
            ("log.retention.hours", "30m", Err("whole number of hours")),
            ("log.retention.hours", "", Err("expected a duration")),
            ("log.segment.bytes", "1GiB", Ok("1073741824")),
            ("log.segment.bytes", "2GiB", Err("32-bit")),
            ("leader.replication.throttled.rate", "50MB/s", Ok("50000000")),
            ("num.partitions", "1k", Err("whole number")),
            ("compression.type", "ZSTD", Ok("zstd")),
            ("log.message.timestamp.type", "logappendtime", Ok("LogAppendTime")),
            ("log.cleanup.policy", "[Compact, delete]", Ok("compact,delete")),
            ("log.cleanup.policy", "", Ok("")),
            ("delete.topic.enable", "FALSE", Ok("false")),
        ] {
            let found = broker_setting(name).unwrap().canonical(given).map_err(|error| error.to_string());
            match expected {
                Ok(value) => assert_eq!(found.as_deref(), Ok(value), "{name}={given}"),
                Err(part) => {
                    assert!(found.as_ref().is_err_and(|why| why.contains(part)), "{name}={given}: {found:?}")
                }
            }
        }
    }
}
