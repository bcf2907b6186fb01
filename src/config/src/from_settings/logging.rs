//! Builds the options of logging from `--log-level`, `--log-outputs` and related flags.

use std::path::PathBuf;

use quorate_runtime::logging::{self, Format, Level, Output, Record, Rotation};

use crate::flags::find;
use crate::settings::{SettingSource, Settings};
use crate::{AuditOptions, Exit, validate};

pub(super) fn log_options(settings: &Settings, notices: &mut Vec<Record>) -> Result<logging::Options, Exit> {
    match settings.text("logger").as_str() {
        "zap" => {}
        "capnslog" => return Err(Exit::refused("--logger=capnslog is removed in v3.5")),
        other => {
            return Err(Exit::refused(format_args!("unknown logger option {other:?}")));
        }
    }
    let outputs = settings.list("log-outputs");
    if outputs.len() > 1 && outputs.iter().any(|output| output == "default") {
        return Err(Exit::refused("multi logoutput for \"default\" is not supported yet"));
    }
    let rotation = if settings.bool("enable-log-rotation") {
        Some(rotation(&outputs, &settings.text("log-rotation-config-json"), notices).map_err(Exit::refused)?)
    } else {
        None
    };
    if outputs.len() > 1 && outputs.iter().any(|output| output == "systemd/journal") {
        return Err(Exit::refused(format_args!(
            "running with systemd/journal but other '--log-outputs' values ({}) are configured with 'default'; \
             override 'default' value with something else",
            validate::quoted(&outputs)
        )));
    }
    let output = |output: String| match output.as_str() {
        "default" | "stderr" => Output::Stderr,
        "stdout" => Output::Stdout,
        "systemd/journal" => Output::Journal,
        path => Output::File(PathBuf::from(path.strip_prefix("file://").unwrap_or(path))),
    };
    let outputs: Vec<_> = outputs.into_iter().map(output).collect();
    let level = settings.text("log-level");
    let Some(level) = Level::parse(&level) else {
        return Err(bad_log_level(settings, &level));
    };
    let format = match settings.text("log-format").as_str() {
        "json" => Format::Json,
        "console" => Format::Console,
        other => {
            let text = format!("unknown log format: {other}, supported values json, console");
            return Err(Exit::refused(text));
        }
    };
    Ok(logging::Options {
        level,
        format,
        // A file may contain an empty list, but a node must log somewhere.
        outputs: if outputs.is_empty() {
            vec![Output::Stderr]
        } else {
            outputs
        },
        rotation,
    })
}

pub(super) fn audit_options(settings: &Settings, notices: &mut Vec<Record>) -> Result<Option<AuditOptions>, Exit> {
    let name = settings.text("audit-log-output");
    let output = match name.as_str() {
        "" => {
            let idle = ["audit-log-reads", "audit-log-rotation-config-json"];
            return match idle.into_iter().find(|flag| settings.is_given(flag)) {
                Some(flag) => Err(Exit::refused(format_args!("--{flag} needs --audit-log-output"))),
                None => Ok(None),
            };
        }
        "stdout" => Output::Stdout,
        "stderr" => Output::Stderr,
        _ if settings.list("log-outputs").contains(&name) => {
            return Err(Exit::refused(
                "--audit-log-output needs a file of its own, and not one of --log-outputs",
            ));
        }
        path => {
            if path.contains(',') || matches!(path, "default" | "systemd/journal") {
                let text = "--audit-log-output is taken as one file's name; it has no lists, default or journal";
                notices.push(Record::new(Level::Warn, text).field("path", path));
            }
            Output::File(path.into())
        }
    };
    let rotation = parse_rotation(&settings.text("audit-log-rotation-config-json"), notices);
    Ok(Some(AuditOptions {
        output,
        rotation: rotation.map_err(|error| Exit::refused(format_args!("--audit-log-rotation-config-json: {error}")))?,
        has_reads: settings.bool("audit-log-reads"),
    }))
}

/// Only a single log file can be rotated.
fn rotation(outputs: &[String], json: &str, notices: &mut Vec<Record>) -> Result<Rotation, String> {
    let is_file = |output: &&String| !matches!(output.as_str(), "default" | "stderr" | "stdout" | "systemd/journal");
    match outputs.iter().filter(is_file).count() {
        1 => parse_rotation(json, notices),
        _ => Err("--log-outputs requires a single file path when --log-rotate-config-json is defined".to_owned()),
    }
}

fn parse_rotation(json: &str, notices: &mut Vec<Record>) -> Result<Rotation, String> {
    let (rotation, unknown) = Rotation::parse_with_unknown_keys(json).map_err(|error| error.to_string())?;
    if !unknown.is_empty() {
        let text = "ignored unknown keys of a log rotation; use maxsize, maxage, maxbackups, localtime and compress";
        notices.push(Record::new(Level::Warn, text).field("keys", unknown.join(",")));
    }
    Ok(rotation)
}

/// The exit code is 2 for flags, variables and files, as in etcd.
fn bad_log_level(settings: &Settings, level: &str) -> Exit {
    let owner = match find("log-level").and_then(|index| settings.origin(index)) {
        Some(SettingSource::Environment) => "ETCD_LOG_LEVEL",
        Some(SettingSource::File) => "log-level in the configuration file",
        Some(SettingSource::CommandLine) | None => "flag -log-level",
    };
    Exit::usage(&format!(
        "invalid value {level:?} for {owner}: unrecognized level: {level:?}, use debug, info, warn, error, dpanic, panic or fatal"
    ))
}
