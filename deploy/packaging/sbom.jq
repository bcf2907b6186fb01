# Converts the lines of `cargo tree --prefix depth --format '|{p}|{l}|'` to the CycloneDX document of $package.

def component:
  {
    type: "library",
    "bom-ref": .ref,
    name,
    version,
    # Old manifests write "MIT/Apache-2.0", which is no SPDX expression.
    licenses: [.license | select(. != "") | {expression: gsub(" */ *"; " OR ")}]
  }
  # A package URL would attribute a crate of this repository to the public registry.
  + if .path == "" then {purl: "pkg:cargo/\(.name)@\(.version | @uri)"} else {} end;

def closure($edges):
  (. + [$edges[.[]][]?] | unique) as $next | if $next == . then . else $next | closure($edges) end;

[
  inputs | select(. != "")
  | capture("^(?<depth>\\d+)\\|(?<name>\\S+) v(?<version>[^ |]+)(?<path>[^|]*)\\|(?<license>[^|]*)\\|")
    // error("unexpected line of cargo tree: \(.)")
  | .depth |= tonumber | .ref = "\(.name)@\(.version)" | .path //= "" | .license //= ""
]
| INDEX(.ref) as $crates
| (first(.[] | select(.name == $package).ref) // error("there is no package \($package)")) as $top
| (reduce .[] as $crate ({ancestors: [], edges: {}};
    .ancestors = .ancestors[:$crate.depth] + [$crate.ref]
    | if $crate.depth > 0 then .edges[.ancestors[-2]] += [$crate.ref] else . end
  )).edges as $edges
| [$top] | closure($edges)
| {
  bomFormat: "CycloneDX",
  specVersion: "1.5",
  version: 1,
  metadata: {
    component: ($crates[$top] | component | .type = "application"),
    properties: [{name: "cdx:rustc:sbom:target:triple", value: $target}]
  },
  components: map(select(. != $top) | $crates[.] | component),
  dependencies: map({ref: ., dependsOn: ($edges[.] // [] | unique)})
}
