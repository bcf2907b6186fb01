# Reads the stage $stage of a Dockerfile as {config, copies}: the `config` of its OCI image, and its COPY instructions.
# Any other syntax is an error, because the image would differ from the one that Docker builds.

def words: [splits(" +")];
def set: map({(.): {}}) | add;
def unsupported: error("unsupported in a stage without Docker: \(.)");

gsub("\\\\\n"; " ") | split("\n") | map(select(test("^ *(#|$)") | not))
| .[(index(["FROM scratch AS \($stage)"]) // error("there is no line `FROM scratch AS \($stage)`")) + 1:]
| .[:(map(startswith("FROM ")) | index(true)) // length]
| reduce .[] as $line ({config: {}, copies: []};
  ($line | capture("^(?<verb>[A-Z]+) +(?<rest>[^$]+)$") // unsupported) as {$verb, $rest}
  | if $verb == "COPY" then
      .copies += [$line | capture("^COPY --from=build (--chown=(?<owner>\\d+:\\d+) )?(?<source>/\\S+/) /$") // unsupported]
    elif $verb == "LABEL" then .config.Labels += ([$rest | capture("(?<key>\\S+)=\"(?<value>[^\"]*)\""; "g")] | from_entries)
    elif $verb == "USER" then .config.User = $rest
    elif $verb == "WORKDIR" then .config.WorkingDir = $rest
    elif $verb == "ENV" then .config.Env += ($rest | words)
    elif $verb == "EXPOSE" then .config.ExposedPorts += ($rest | words | map(. + "/tcp") | set)
    elif $verb == "VOLUME" then .config.Volumes += ($rest | words | set)
    elif $verb == "ENTRYPOINT" then .config.Entrypoint = ($rest | fromjson)
    else $line | unsupported end
)
