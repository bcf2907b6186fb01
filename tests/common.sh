# shellcheck shell=bash disable=SC2034
# Settings that the test scripts share. They read this file first.

# Tools and compiled libraries, which all clones of a user share. It can be deleted while no test runs.
user_cache=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/$(uname -m)

# `cargo test` as `tests/run --all` calls it. Other arguments would compile the tests again.
checked_test=(cargo test --profile=checked --config=tests/unoptimised.toml --workspace --locked --no-fail-fast
  --features quorate/etcd-client-tests)

# Prints the arguments of `cargo test` that select a suite. Each test program belongs to exactly one.
#   e2e           real clusters, which mostly wait
#   simulations   searches in simulated time, which only compute
#   packages      all others
suite_arguments() { # SUITE
  cargo metadata --no-deps --format-version 1 | jq -er --arg suite "$1" '
    def suite: {e2e: "e2e", sim: "simulations", model_check: "simulations"}[.name] // "packages";
    def argument: if .kind == ["lib"] then "--lib" else "--\(.kind[0])=\(.name)" end;
    [.packages[].targets[] | select(.test and suite == $suite) | argument] | unique[]'
}

# Runs end-to-end tests for a benchmark. Where `protoc` is installed, this reuses the build of `tests/run --all`.
run_scenarios() { # TEST_ARGUMENT…
  local features=
  ! command -v protoc >/dev/null || features=quorate/etcd-client-tests
  cargo test --profile=checked --config=tests/unoptimised.toml --workspace --locked --features "$features" --test e2e -- "$@"
}

# Runs COMMAND DIRECTORY once for each user and INPUTS, and makes LINK point to the directory. INPUTS is a text that
# changes with everything that the result depends on. An interrupted attempt starts over.
install_cached() { # LINK INPUTS COMMAND
  local directory
  directory=$user_cache/${1##*/}-$(sha256sum <<<"$2" | cut -c 1-16)
  mkdir -p "$user_cache" "$(dirname "$1")"
  {
    flock 9
    if [ ! -e "$directory/.complete" ]; then
      echo "installing $directory"
      rm -rf "$directory"
      "$3" "$directory" 9>&-
      sync --file-system "$directory"
      touch "$directory/.complete"
    fi
  } 9>"$directory.lock"
  [ -L "$1" ] || rm -rf "$1"
  ln -sfn "$directory" "$1"
}
