//! The certificates of the test, and in which roles they must be accepted.

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, KeyPair, KeyUsagePurpose, NameConstraints, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256,
    date_time_ymd,
};

use super::generate::{TestCertificate, authority, child, version_1};

/// A certificate chain, the authorities that the servers trust for it, and in which roles it must be accepted.
pub struct Case {
    pub name: &'static str,
    pub acceptance: Acceptance,
    pub trusted: Vec<TestCertificate>,
    /// The chain that is presented, with the leaf first.
    pub shown: Vec<TestCertificate>,
}

/// Whether a server accepts the certificate from a client, from a member that connects, and from a member that the
/// server connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acceptance {
    pub client: bool,
    pub connecting: bool,
    pub dialled: bool,
}

const ALL: Acceptance = Acceptance {
    client: true,
    connecting: true,
    dialled: true,
};
const NONE: Acceptance = Acceptance {
    client: false,
    connecting: false,
    dialled: false,
};
const CONNECTING: Acceptance = Acceptance { dialled: false, ..ALL };
const DIALLED: Acceptance = Acceptance { dialled: true, ..NONE };

type Change = fn(&mut CertificateParams);

fn unchanged(_: &mut CertificateParams) {}

fn case(
    name: &'static str,
    acceptance: Acceptance,
    trusted: Vec<TestCertificate>,
    shown: Vec<TestCertificate>,
) -> Case {
    Case {
        name,
        acceptance,
        trusted,
        shown,
    }
}

/// A changed leaf, signed by a valid authority.
fn leaf(name: &'static str, acceptance: Acceptance, change: Change) -> Case {
    let root = authority(name, unchanged);
    let leaf = child(&root, change);
    case(name, acceptance, vec![root], vec![leaf])
}

/// A valid leaf, signed by a changed authority.
fn root(name: &'static str, acceptance: Acceptance, change: Change) -> Case {
    let root = authority(name, change);
    let leaf = child(&root, unchanged);
    case(name, acceptance, vec![root], vec![leaf])
}

/// A valid leaf, signed by an intermediate authority. `top` changes the root, `change` the intermediate.
fn between(name: &'static str, acceptance: Acceptance, top: Change, change: Change) -> Case {
    let root = authority(name, top);
    let middle = child(&root, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "between");
        change(params);
    });
    let leaf = child(&middle, unchanged);
    case(name, acceptance, vec![root], vec![leaf, middle])
}

/// A self-signed leaf that the servers trust directly.
fn single(name: &'static str, acceptance: Acceptance, change: Change) -> Case {
    let single = authority(name, |params| {
        params.subject_alt_names = child_names();
        change(params);
    });
    case(name, acceptance, vec![single.clone()], vec![single])
}

fn child_names() -> Vec<rcgen::SanType> {
    CertificateParams::new(super::generate::NAMES.map(str::to_owned))
        .unwrap()
        .subject_alt_names
}

fn expired(params: &mut CertificateParams) {
    params.not_before = date_time_ymd(2020, 1, 1);
    params.not_after = date_time_ymd(2021, 1, 1);
}

fn too_early(params: &mut CertificateParams) {
    params.not_before = date_time_ymd(2090, 1, 1);
}

fn for_servers(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
}

fn for_clients(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
}

fn for_any_use(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning, ExtendedKeyUsagePurpose::Any];
}

fn for_other_use(params: &mut CertificateParams) {
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
}

fn no_signing(params: &mut CertificateParams) {
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
}

fn no_authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::ExplicitNoCa;
}

fn none_below(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
}

fn names(permitted: &[GeneralSubtree], excluded: &[GeneralSubtree]) -> Option<NameConstraints> {
    Some(NameConstraints {
        permitted_subtrees: permitted.to_vec(),
        excluded_subtrees: excluded.to_vec(),
    })
}

fn loopback() -> GeneralSubtree {
    GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([127, 0, 0, 0], 8))
}

fn host(name: &str) -> GeneralSubtree {
    GeneralSubtree::DnsName(name.to_owned())
}

fn extension(params: &mut CertificateParams, oid: &[u64], content: &[u8], is_critical: bool) {
    let mut extension = CustomExtension::from_oid_content(oid, content.to_vec());
    extension.set_criticality(is_critical);
    params.custom_extensions.push(extension);
}

/// `certificatePolicies` with one policy, 1.2.3.
fn with_policy(params: &mut CertificateParams) {
    extension(params, &[2, 5, 29, 32], &[0x30, 6, 0x30, 4, 6, 2, 0x2a, 3], true);
}

/// `policyConstraints` that require a policy in every certificate below.
fn policy_needed(params: &mut CertificateParams) {
    extension(params, &[2, 5, 29, 36], &[0x30, 3, 0x80, 1, 0], false);
}

fn unknown_extension(params: &mut CertificateParams) {
    extension(params, &[1, 2, 3, 4], &[5, 0], true);
}

pub fn cases() -> Vec<Case> {
    let mut cases = vec![
        leaf("good", ALL, unchanged),
        leaf("any use", ALL, for_any_use),
        leaf("other use", NONE, for_other_use),
        leaf("for servers", DIALLED, for_servers),
        leaf("for clients", CONNECTING, for_clients),
        leaf("marked as authority", ALL, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }),
        leaf("expired", NONE, expired),
        leaf("not yet valid", NONE, too_early),
        leaf("critical policy", ALL, with_policy),
        leaf("critical unknown extension", NONE, unknown_extension),
        leaf("key usage without signatures", ALL, |params| {
            params.key_usages = vec![KeyUsagePurpose::KeyAgreement];
        }),
        root("authority: expired", NONE, expired),
        root("authority: not yet valid", NONE, too_early),
        root("authority: CA:FALSE", NONE, no_authority),
        root("authority: no basic constraints", NONE, |params| {
            params.is_ca = IsCa::NoCa
        }),
        root("authority: no keyCertSign", NONE, no_signing),
        root("authority: no key usage", ALL, |params| params.key_usages.clear()),
        root("authority: for servers", DIALLED, for_servers),
        root("authority: for clients", CONNECTING, for_clients),
        root("authority: for any use", ALL, for_any_use),
        root("authority: path length 0", ALL, none_below),
        root("authority: critical unknown extension", NONE, unknown_extension),
        root("authority: permits these names", ALL, |params| {
            params.name_constraints = names(&[loopback(), host("localhost")], &[host("example")]);
        }),
        root("authority: permits other hosts only", NONE, |params| {
            params.name_constraints = names(&[host("example")], &[]);
        }),
        root("authority: excludes these addresses", NONE, |params| {
            params.name_constraints = names(&[], &[loopback()]);
        }),
        between("intermediate", ALL, unchanged, unchanged),
        between("intermediate: path too long", NONE, none_below, unchanged),
        between("intermediate: expired", NONE, unchanged, expired),
        between("intermediate: CA:FALSE", NONE, unchanged, no_authority),
        between("intermediate: no keyCertSign", NONE, unchanged, no_signing),
        between("intermediate: for servers", DIALLED, unchanged, for_servers),
        between("intermediate: requires a policy", NONE, unchanged, policy_needed),
        single("trusted leaf", ALL, unchanged),
        single("trusted leaf: CA:FALSE", ALL, |params| {
            no_authority(params);
            no_signing(params);
        }),
        single("trusted leaf: expired", NONE, expired),
        single("trusted leaf: for servers", DIALLED, for_servers),
    ];
    cases.extend(chains());
    cases.extend(keys());
    cases
}

/// Chains for which a server must try several authorities, or more than one step.
fn chains() -> Vec<Case> {
    let stranger = authority("stranger", unchanged);
    let pinned = child(&stranger, |params| {
        params.distinguished_name.push(DnType::CommonName, "pinned");
    });
    let alone = child(&stranger, unchanged);
    let top = authority("missing in between", unchanged);
    let middle = child(&top, |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained));

    let [old, new] = [(); 2].map(|()| authority("made anew", unchanged));
    let impostor = authority("impostor", unchanged);
    let real = authority("impostor", unchanged);

    // Two authorities signed an intermediate with the same key and name. Only one of them is trusted.
    let crossed = authority("crossed", unchanged);
    let unknown = authority("unknown", unchanged);
    let [by_unknown, by_crossed] = [&unknown, &crossed].map(|issuer| {
        let key = KeyPair::from_pem(&crossing_key()).unwrap();
        super::generate::issued(issuer, key, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.distinguished_name.push(DnType::CommonName, "crossing");
        })
    });
    let below = child(&by_crossed, unchanged);

    let old_style = authority("version 1", unchanged);
    let plain_authority = version_1(&old_style, &old_style);
    let root = authority("version 1 below", unchanged);
    let plain_leaf = version_1(&child(&root, unchanged), &root);
    let unneeded = authority("unneeded", expired);
    let sent = authority("sent along", unchanged);
    let with_more = child(&sent, unchanged);
    let far = authority("far above", unchanged);
    let near = child(&far, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "near");
    });
    let below_near = child(&near, unchanged);
    vec![
        case(
            "unneeded certificates sent",
            ALL,
            vec![sent.clone()],
            vec![with_more, unneeded, sent],
        ),
        case("intermediate: trusted", ALL, vec![near], vec![below_near]),
        case("trusted leaf: issuer unknown", ALL, vec![pinned.clone()], vec![pinned]),
        case("issuer unknown", NONE, vec![], vec![alone]),
        case(
            "intermediate: not sent",
            NONE,
            vec![top],
            vec![child(&middle, unchanged)],
        ),
        case(
            "two authorities of one name",
            ALL,
            vec![old, new.clone()],
            vec![child(&new, unchanged)],
        ),
        case(
            "untrusted authority with a trusted name",
            NONE,
            vec![real],
            vec![child(&impostor, unchanged)],
        ),
        case("cross-signed", ALL, vec![crossed], vec![below, by_unknown, by_crossed]),
        case(
            "authority: version 1",
            ALL,
            vec![plain_authority],
            vec![child(&old_style, unchanged)],
        ),
        // Version 1 has no subject alternative names, so it cannot prove the host of a member that the server dials.
        case("version 1", CONNECTING, vec![root], vec![plain_leaf]),
    ]
}

fn crossing_key() -> String {
    static KEY: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| KeyPair::generate().unwrap().serialize_pem());
    KEY.clone()
}

fn keys() -> Vec<Case> {
    let kinds = [
        ("P-384", &PKCS_ECDSA_P384_SHA384),
        ("Ed25519", &PKCS_ED25519),
        ("RSA", &PKCS_RSA_SHA256),
    ];
    kinds
        .map(|(name, kind)| {
            let key = || KeyPair::generate_for(kind).unwrap();
            let root = super::generate::self_signed(name, key(), unchanged);
            let leaf = super::generate::issued(&root, key(), unchanged);
            case(name, ALL, vec![root], vec![leaf])
        })
        .into()
}
