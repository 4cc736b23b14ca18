# shellcheck shell=bash
# Sourced by the scripts that test with other versions of Python.

# Prints the paths of the supported Pythons on this machine, oldest first. Call it in the project's root, where
# scripts/setup may have downloaded one.
list_pythons() {
    local candidate
    for candidate in python3 python3.{11..14} "${PYENV_ROOT:-${HOME:-}/.pyenv}"/versions/3.*/bin/python3 \
        "$PWD"/.python/cpython-3.14.*/bin/python3.14; do
        "$candidate" -c 'import sys
if (3, 11) <= sys.version_info < (3, 15):
    print("%d.%02d.%02d" % sys.version_info[:3], sys.executable)' 2>/dev/null || true
    done | sort | cut -d ' ' -f 2-
}

# provide_newest_python DIRECTORY: installs Python 3.14 there with micromamba, and prints its path.
# If micromamba is missing or fails, prints the newest installed Python instead.
provide_newest_python() {
    # cp314 excludes the free-threaded build, for which some of our dependencies have no wheels.
    if command -v micromamba >/dev/null &&
        micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge 'python=3.14.*=*_cp314' >&2; then
        echo "$1/bin/python"
    else
        list_pythons | tail -n 1
    fi
}
