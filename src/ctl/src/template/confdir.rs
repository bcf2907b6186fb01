//! Reads confd's directory: `confd.toml`, and the template resources below `conf.d`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use toml::{Table, Value};
use walkdir::WalkDir;

use super::Arguments;
use super::resource::{Resource, parse_mode};
use super::selection::Selection;
use super::source::Api;
use crate::progress::note;
use crate::text_file;

type Unknown = BTreeMap<String, IgnoredAny>;

/// `confd.toml`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Settings {
    prefix: String,
    backend: String,
    interval: Option<u32>,
    watch: bool,
    noop: bool,
    sync_only: bool,
    #[serde(flatten)]
    unknown: Unknown,
}

#[derive(Deserialize)]
struct ResourceFile {
    template: Options,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Options {
    src: String,
    dest: String,
    keys: Vec<String>,
    prefix: String,
    mode: String,
    check_cmd: Option<String>,
    reload_cmd: Option<String>,
    uid: Option<i64>,
    gid: Option<i64>,
    #[serde(flatten)]
    unknown: Unknown,
}

/// Returns the resources in the order of their paths. `confd.toml` fills in the flags that were not given.
pub fn load(dir: &Path, flags: &mut Arguments) -> Result<Vec<Resource>> {
    if flags.keys != ["/"] || flags.mode.is_some() || flags.check.is_some() || flags.reload.is_some() {
        note(format_args!(
            "warning: --keys, --mode, --check and --reload have no effect with --confdir: set them in conf.d"
        ));
    }
    let settings = dir.join("confd.toml");
    if settings.exists() {
        apply_settings(&settings, flags).with_context(|| format!("load {}", settings.display()))?;
    }
    let read = |file: &PathBuf| resource(file, dir, &flags.prefix).with_context(|| format!("load {}", file.display()));
    resource_files(&dir.join("conf.d"))?.iter().map(read).collect()
}

fn apply_settings(file: &Path, flags: &mut Arguments) -> Result<()> {
    let settings: Settings = parse(file)?;
    warn_of(&settings.unknown, file);
    match settings.backend.as_str() {
        // `etcd` means v2 up to confd 0.16, and v3 since.
        "" | "etcd" => {}
        "etcdv3" => flags.api = flags.api.or(Some(Api::V3)),
        other => note(format_args!(
            "warning: {}: ignoring the backend {other:?}",
            file.display()
        )),
    }
    if flags.prefix.is_empty() {
        flags.prefix = settings.prefix;
    }
    let interval = settings.interval.filter(|secs| *secs > 0 && !settings.watch);
    flags.interval = flags.interval.or(interval);
    flags.dry_run |= settings.noop;
    flags.sync_only |= settings.sync_only;
    Ok(())
}

fn resource_files(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in WalkDir::new(dir).sort_by_file_name() {
        let path = entry.with_context(|| format!("list {}", dir.display()))?.into_path();
        if path.to_string_lossy().ends_with("toml") && !path.is_dir() {
            files.push(path);
        }
    }
    ensure!(!files.is_empty(), "{} has no file that ends with .toml", dir.display());
    Ok(files)
}

fn resource(file: &Path, dir: &Path, global_prefix: &str) -> Result<Resource> {
    let options = parse::<ResourceFile>(file)?.template;
    warn_of(&options.unknown, file);
    ensure!(
        !options.src.is_empty() && !options.dest.is_empty(),
        "[template] needs src and dest"
    );
    let prefix = if global_prefix.is_empty() {
        &options.prefix
    } else {
        global_prefix
    };
    if !options.prefix.is_empty() && options.prefix != prefix {
        note(format_args!(
            "warning: {}: the global prefix {prefix:?} overrides {:?}",
            file.display(),
            options.prefix
        ));
    }
    // confd looks for an absolute path below `templates`, too.
    let templates = dir.join("templates");
    let below = templates.join(options.src.trim_start_matches('/'));
    let id = |id: Option<i64>| id.filter(|id| *id != -1).map(u32::try_from).transpose();
    Ok(Resource {
        src: if below.exists() {
            below
        } else {
            templates.join(&options.src)
        },
        dest: options.dest.into(),
        keys: options.keys.iter().map(|key| Selection::new(prefix, key)).collect(),
        mode: parse_mode(&options.mode)?,
        check: options.check_cmd,
        reload: options.reload_cmd,
        uid: id(options.uid).context("invalid uid")?,
        gid: id(options.gid).context("invalid gid")?,
    })
}

fn parse<T: DeserializeOwned>(file: &Path) -> Result<T> {
    Ok(lowercase_names(toml::from_str(&text_file::read(file)?)?).try_into()?)
}

/// confd's TOML library ignores the case of names.
fn lowercase_names(table: Table) -> Table {
    let entries = table.into_iter().map(|(name, value)| match value {
        Value::Table(table) => (name.to_lowercase(), Value::Table(lowercase_names(table))),
        value => (name.to_lowercase(), value),
    });
    entries.collect()
}

fn warn_of(unknown: &Unknown, file: &Path) {
    for name in unknown.keys() {
        note(format_args!(
            "warning: {}: ignoring the option {name:?}",
            file.display()
        ));
    }
}
