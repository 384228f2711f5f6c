//! Has the linker put the functions of an idle node side by side: see `scripts/link-order`.

use std::{env, fs, io, path::Path, process::Command};

const SCRIPT: &str = "startup.ld";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={SCRIPT}");
    println!("cargo::rerun-if-env-changed=MOLD_PATH");
    if var("TARGET") != "x86_64-unknown-linux-gnu" || var("PROFILE") != "release" || var("OPT_LEVEL") == "0" {
        return Ok(());
    }
    // Cargo corrects a path in this folder when the checkout has moved, and no other.
    let out = var("OUT_DIR");
    fs::copy(SCRIPT, Path::new(&out).join(SCRIPT))?;
    let argument = format!("-T{out}/{SCRIPT}");
    if links_with(&argument, Path::new(&out))? {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
    Ok(())
}

/// Whether an empty program links with this argument. Gold and mold can't read the script.
fn links_with(argument: &str, dir: &Path) -> io::Result<bool> {
    let source = dir.join("probe.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC"));
    rustc.arg(source).arg("--out-dir").arg(dir).args(["--target", &var("TARGET")]);
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Ok(rustc.arg(format!("-Clink-arg={argument}")).output()?.status.success())
}

fn var(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
