# shellcheck shell=sh
# Each part is a module. The dependency `probe` reads variables while its wheel is built.

create() {
  mkdir -p src/app tests
  touch src/app/__init__.py src/app/a.py src/app/b.py
  cat > tests/test_state.py <<'END'
import importlib.util, pkgutil
import app, probe

def test_state():
    parts = ",".join(sorted(module.name for module in pkgutil.iter_modules(app.__path__)))
    dependency = "yes" if importlib.util.find_spec("inflection") else "no"
    state = f"parts={parts} dependency={dependency} {probe.FLAVORS}"
    assert state == "parts=a,b dependency=yes image=plain param=plain", f"state: {state}"
END
  create_probe
  cat > pyproject.toml <<'END'
[build-system]
requires = ["flit_core>=3.4,<4"]
build-backend = "flit_core.buildapi"
[project]
name = "app"
version = "1.0"
description = "An application"
requires-python = ">=3.11"
END
  dependencies='dependencies = [
  "inflection==0.5.1",
  "probe",
]'
  source='probe = {path = "./probe-1.0.tar.gz"}'
  case $TOOL in
    uv) printf '%s\n' "$dependencies" '[tool.uv.sources]' "$source" >> pyproject.toml ;;
    poetry) printf '%s\n' 'dynamic = ["dependencies"]' '[tool.poetry.dependencies]' 'inflection = "0.5.1"' "$source" >> pyproject.toml ;;
    pipenv)
      printf '%s\n' '[packages]' 'inflection = "==0.5.1"' "$source" > Pipfile
      printf '[pytest]\npythonpath = src\n' > pytest.ini
      rm pyproject.toml
      ;;
    *) printf 'inflection==0.5.1\n./probe-1.0.tar.gz\npytest\n' > requirements.txt ;;
  esac
  [ "$TOOL" != tox ] || printf '[testenv]\ndeps = -r requirements.txt\npassenv = *\ncommands = pytest\n' > tox.ini
  lock
  [ "$TOOL" != github ] || install -D -m 644 /dev/stdin .github/workflows/ci.yml <<'END'
on: push
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
    - uses: actions/checkout@v4
    - uses: actions/setup-python@v5
      with: {python-version: "3.13", cache: pip}
    - run: pip install --no-compile -r requirements.txt .
    - run: pytest
END
}

create_probe() {
  mkdir /tmp/probe-1.0
  printf 'Metadata-Version: 2.2\nName: probe\nVersion: 1.0\n' > /tmp/probe-1.0/PKG-INFO
  printf '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n[project]\nname = "probe"\nversion = "1.0"\n' > /tmp/probe-1.0/pyproject.toml
  cat > /tmp/probe-1.0/backend.py <<'END'
import os, zipfile

def build_wheel(directory, config_settings=None, metadata_directory=None):
    name = "probe-1.0-py3-none-any.whl"
    flavors = f"image={os.getenv('IMAGE_FLAVOR', 'plain')} param={os.getenv('PARAM_FLAVOR')}"
    with zipfile.ZipFile(f"{directory}/{name}", "w") as wheel:
        wheel.writestr("probe.py", f"FLAVORS = {flavors!r}")
        wheel.write("PKG-INFO", "probe-1.0.dist-info/METADATA")
        wheel.writestr("probe-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        record = "probe-1.0.dist-info/RECORD"
        wheel.writestr(record, "".join(f"{path},,\n" for path in [*wheel.namelist(), record]))
    return name
END
  tar -czf probe-1.0.tar.gz -C /tmp probe-1.0
}

lock() {
  case $TOOL in
    uv) pip install --quiet uv; uv lock ;;
    poetry | pipenv) pip install --quiet uv; uv tool run "$TOOL" lock ;;
  esac
}

edit_add() { touch src/app/c.py; }
edit_delete() { rm src/app/b.py; }
edit_rename() { mv src/app/b.py src/app/z.py; }

edit_dependency() {
  for file in pyproject.toml Pipfile requirements.txt; do
    [ ! -e $file ] || sed -i /inflection/d $file
  done
  lock
}
