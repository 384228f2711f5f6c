//! libpq's connection service files.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    invalid,
    parameters::{Environment, is_keyword},
};

/// libpq's directory is fixed when it is compiled. These are the choices of common packages, and of a build from source.
const SYSTEM_DIRECTORIES: [&str; 5] =
    ["/etc/postgresql-common", "/etc/sysconfig/pgsql", "/etc/postgresql", "/etc", "/usr/local/pgsql/etc"];

type Pairs = Vec<(String, String)>;

/// The parameters of `service`, from the first file that defines it.
pub(super) fn find(
    service: &str,
    in_home: Option<PathBuf>,
    environment: Environment<'_>,
) -> sqlx::Result<Option<Pairs>> {
    let own = environment("PGSERVICEFILE").map(PathBuf::from).or(in_home.filter(|path| path.exists()));
    let directory = environment("PGSYSCONFDIR");
    let directories = directory.as_deref().map_or(SYSTEM_DIRECTORIES.to_vec(), |directory| vec![directory]);
    let system = directories
        .iter()
        .map(|directory| Path::new(directory).join("pg_service.conf"))
        .find(|path| path.exists());
    own.iter().chain(&system).find_map(|path| read(path, service).transpose()).transpose()
}

fn read(path: &Path, service: &str) -> sqlx::Result<Option<Pairs>> {
    let bytes = fs::read(path)
        .map_err(|error| invalid(format!("cannot read the service file {}: {error}", path.display())))?;
    parse(&bytes, path, service)
}

/// The parameters of `service` in the contents of a service file. `path` is for error messages.
pub(super) fn parse(bytes: &[u8], path: &Path, service: &str) -> sqlx::Result<Option<Pairs>> {
    let (text, header) = (String::from_utf8_lossy(bytes), format!("[{service}]"));
    let mut lines = text
        .lines()
        .map(str::trim_ascii)
        .zip(1..)
        .filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    if !lines.any(|(line, _)| line.starts_with(&header)) {
        return Ok(None);
    }
    let pairs = lines.take_while(|(line, _)| !line.starts_with('[')).map(|(line, number)| {
        let problem = match line.split_once('=') {
            Some(("service", _)) => "a service cannot refer to another service",
            Some((name, value)) if is_keyword(name) => return Ok((name.to_owned(), value.to_owned())),
            _ if line.starts_with("ldap") => "LDAP lookups are not supported",
            _ => "expected keyword=value, with a known keyword and no spaces around the equals sign",
        };
        Err(invalid(format!("line {number} of the service file {}: {problem}", path.display())))
    });
    pairs.collect::<sqlx::Result<_>>().map(Some)
}
