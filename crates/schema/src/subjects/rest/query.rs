//! Query parameters.

use super::routes::decode;
use crate::subjects::{
    Subject, contexts,
    error::{Error, Result},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    pub deleted: bool,
    pub deleted_only: bool,
    pub latest_only: bool,
    pub permanent: bool,
    pub normalize: bool,
    pub verbose: bool,
    pub default_to_global: bool,
    pub force: bool,
    /// `IMPORT` mode for this request alone, so that a client that dies leaves no mode behind.
    pub import: bool,
    pub fetch_max_id: bool,
    pub serialized: bool,
    /// The prefix of the context that the request names, here or in its path.
    pub context: Option<String>,
    pub all_contexts: bool,
    /// It only selects the context of an id.
    pub subject: Option<Subject>,
    pub subject_prefix: String,
    pub context_prefix: String,
    pub offset: usize,
    pub limit: Option<usize>,
    /// Metadata properties to look for.
    pub properties: Vec<(String, String)>,
}

impl Query {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut query = Self::default();
        let (mut keys, mut values) = (Vec::new(), Vec::new());
        for pair in text.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = decode(&value.replace('+', " "))?;
            match name {
                "key" => keys.push(value),
                "value" => values.push(value),
                _ if value.is_empty() => {}
                _ => query.set(name, &value)?,
            }
        }
        if keys.len() != values.len() {
            return Err(Error::BadRequest("each parameter 'key' needs a parameter 'value'".into()));
        }
        query.properties = keys.into_iter().zip(values).collect();
        query.deleted |= query.deleted_only;
        Ok(query)
    }

    fn take_context<'a>(&mut self, value: &'a str) -> Result<&'a str> {
        self.all_contexts |= value.starts_with(":*:");
        let (context, name) = contexts::take(value.strip_prefix(":*:").unwrap_or(value))?;
        self.context = context.or(self.context.take());
        Ok(name)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let invalid = |expected| Error::BadRequest(format!("parameter '{name}' must be {expected}"));
        let unsupported = || Err(Error::Unsupported(format!("the parameter {name}={value}")));
        let flag = || value.to_ascii_lowercase().parse::<bool>().map_err(|_| invalid("true or false"));
        match name {
            "deleted" => self.deleted = flag()?,
            // The second spelling is the Python client's.
            "deletedOnly" | "deleted_only" => self.deleted_only = flag()?,
            "latestOnly" => self.latest_only = flag()?,
            "permanent" => self.permanent = flag()?,
            "normalize" => self.normalize = flag()?,
            "verbose" => self.verbose = flag()?,
            "defaultToGlobal" => self.default_to_global = flag()?,
            "force" => self.force = flag()?,
            "semelImport" => self.import = flag()?,
            "fetchMaxId" => self.fetch_max_id = flag()?,
            "subjectPrefix" => self.subject_prefix = self.take_context(value)?.into(),
            "contextPrefix" => self.context_prefix = value.into(),
            "subject" => self.subject = Some(self.take_context(value)?.into()),
            "offset" => self.offset = value.parse().map_err(|_| invalid("0 or more"))?,
            "limit" => self.limit = value.parse::<i64>().map_err(|_| invalid("an integer"))?.try_into().ok(),
            "format" if value.eq_ignore_ascii_case("serialized") => self.serialized = true,
            "format" | "referenceFormat" | "reference_format" if !value.eq_ignore_ascii_case("default") => {
                return unsupported();
            }
            "findTags" | "ruleType" | "page" => return unsupported(),
            "recursive" | "dryRun" if flag()? => return unsupported(),
            // Newer clients send parameters that they expect an older registry to ignore.
            _ => {}
        }
        Ok(())
    }
}
