//! Finds the sections of a certificate, CRL or key file.
//!
//! PEM libraries skip what they don't recognise, and a skipped CRL admits revoked clients. So they get only the output
//! of [`normalise`].

/// The start of a name's attribute in DER. Certificates and CRLs have one in their issuer, and no text has.
const DER_NAME: &[u8] = b"\x06\x03\x55\x04";
const NO_END: &str = "a section has no END line, or the line ends are missing";
const BAD_BEGIN: &str = "a BEGIN line is malformed or missing, or the line ends are missing";

/// Returns all sections that are not commented out, in strict PEM. The error never quotes the file.
pub fn normalise(file: &[u8]) -> Result<String, &'static str> {
    if file.windows(DER_NAME.len()).any(|bytes| bytes == DER_NAME) {
        return Err("it has binary DER data; convert that to PEM");
    }
    // Joined files may differ in encoding, and lack their last line end. Sections are ASCII in each encoding.
    let ascii = file
        .iter()
        .filter(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace());
    let text: String = ascii.map(|byte| char::from(*byte)).collect();
    let text = text.replace("----------BEGIN ", "-----\n-----BEGIN ");
    let mut lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    let mut sections = String::new();
    let mut is_commented_out = false;
    while let Some(line) = lines.next() {
        let content = line.trim_start_matches(['#', ';', '/', ' ', '\t']);
        if let Some(label) = label(line) {
            sections += &section(label, &mut lines)?;
            is_commented_out = false;
        } else if is_commented_out && content.starts_with("-----END ") {
            is_commented_out = false;
        } else if content != line {
            is_commented_out |= content.starts_with("-----BEGIN ");
        } else if resembles_boundary(line) {
            return Err(BAD_BEGIN);
        }
    }
    Ok(sections)
}

fn label(line: &str) -> Option<&str> {
    let label = line.strip_prefix("-----BEGIN ")?.strip_suffix("-----")?;
    (!label.contains("--")).then_some(label)
}

fn resembles_boundary(line: &str) -> bool {
    // Word processors replace the dashes.
    let bare = line.trim_matches(['-', ' ']);
    line.contains("---BEGIN") || line.contains("---END") || bare.strip_prefix("BEGIN ").is_some_and(is_known)
}

/// Whether a section is one that is read, or one that holds neither certificates nor CRLs.
fn is_known(label: &str) -> bool {
    matches!(label, "CERTIFICATE" | "X509 CRL")
        || ["KEY", "PARAMETERS", "REQUEST"].iter().any(|end| label.ends_with(end))
}

/// Reads the lines after a BEGIN line.
fn section<'t>(label: &str, lines: impl Iterator<Item = &'t str>) -> Result<String, &'static str> {
    if !is_known(label) {
        return Err("a section is of an unsupported kind; convert it to CERTIFICATE, X509 CRL or a key");
    }
    let end = format!("-----END {label}-----");
    let mut section = format!("-----BEGIN {label}-----\n");
    for line in lines {
        match line.strip_prefix(&end) {
            Some(rest) if resembles_boundary(rest) => return Err(BAD_BEGIN),
            Some(_) => return Ok(format!("{section}{end}\n")),
            None if resembles_boundary(line) => break,
            None => section.extend([line, "\n"]),
        }
    }
    Err(NO_END)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRL: &str = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";

    fn after_one(second: impl AsRef<[u8]>) -> Result<String, &'static str> {
        normalise(&[CRL.as_bytes(), second.as_ref()].concat())
    }

    #[test]
    fn joined_files_keep_every_section() {
        let both = Ok(CRL.repeat(2));
        let utf16: Vec<_> = format!("\u{feff}{CRL}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        assert_eq!(after_one(utf16), both);
        assert_eq!(
            after_one(format!("Issuer: é\n  {}", CRL.replace('\n', "\r\n\n\t"))),
            both
        );
        assert_eq!(normalise(CRL.trim_end().repeat(2).as_bytes()), both);
    }

    #[test]
    fn a_section_that_is_commented_out_stays_out() {
        for second in [CRL.to_owned(), CRL.replace('\n', "\n# ")] {
            assert_eq!(after_one(format!("# {second}")).as_deref(), Ok(CRL));
        }
    }

    #[test]
    fn a_section_that_cannot_be_read_is_an_error() {
        for second in [
            CRL.replace('\n', " "),
            CRL.replace("-----", "—–"),
            CRL.replace("X509 CRL", "PKCS7"),
            CRL[1..].to_owned(),
            CRL[..30].to_owned(),
            format!("{}{CRL}", &CRL[..30]),
            format!("# note{CRL}"),
        ] {
            assert!(after_one(&second).is_err(), "{second}");
        }
        assert!(after_one(DER_NAME).is_err());
    }
}
