//! Lists the files of `assets/` that browsers load, so that the binary carries them.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

const TYPES: [(&str, &str); 4] = [
    ("html", "text/html; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("css", "text/css; charset=utf-8"),
    ("svg", "image/svg+xml"),
];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=assets");
    let folder = |name| env::var_os(name).map(PathBuf::from).ok_or_else(|| io::Error::other(name));
    let mut rows = Vec::new();
    list(&folder("CARGO_MANIFEST_DIR")?.join("assets"), "", &mut rows)?;
    rows.sort();
    fs::write(folder("OUT_DIR")?.join("assets.rs"), format!("&[\n{}]\n", rows.concat()))
}

fn list(folder: &Path, prefix: &str, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (path, name) = (entry.path(), format!("{prefix}{}", entry.file_name().to_string_lossy()));
        if path.is_dir() {
            list(&path, &format!("{name}/"), rows)?;
        } else if let Some((_, kind)) =
            TYPES.iter().find(|(end, _)| path.extension().is_some_and(|it| it == *end))
        {
            rows.push(format!(
                "Asset {{ path: {name:?}, content_type: {kind:?}, bytes: include_bytes!({path:?}) }},\n"
            ));
        }
    }
    Ok(())
}
