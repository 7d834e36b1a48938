# shellcheck shell=sh
# Each part is a source file. A child process reads the variables, which hides them from Go's test cache.

create() {
  printf 'module app\n\ngo 1.19\n\nrequire example.test/probe v1.0.0\n\nreplace example.test/probe => ./yes\n' > go.mod
  for answer in yes no; do
    mkdir $answer
    echo 'module example.test/probe' > $answer/go.mod
    printf 'package probe\n\nconst Answer = "%s"\n' $answer > $answer/probe.go
  done
  cat > parts.go <<'END'
package app

import (
	"path"
	"runtime"
)

var parts []string

func register() {
	_, file, _, _ := runtime.Caller(1)
	parts = append(parts, path.Base(file)[:1])
}
END
  printf 'package app\n\nfunc init() { register() }\n' | tee a.go > b.go
  cat > state_test.go <<'END'
package app

import (
	"example.test/probe"
	"os/exec"
	"strings"
	"testing"
)

func TestState(t *testing.T) {
	flavors, _ := exec.Command("sh", "-c", `printf " image=${IMAGE_FLAVOR:-plain} param=$PARAM_FLAVOR"`).Output()
	state := "parts=" + strings.Join(parts, ",") + " dependency=" + probe.Answer + string(flavors)
	if state != "parts=a,b dependency=yes image=plain param=plain" {
		t.Fatal("state: " + state)
	}
}
END
  [ "$TOOL" != github ] || install -D -m 644 /dev/stdin .github/workflows/ci.yml <<'END'
on: push
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
    - uses: actions/checkout@v4
    - uses: actions/setup-go@v5
    - run: go test -vet=off ./...
END
}

edit_add() { cp a.go c.go; }
edit_delete() { rm b.go; }
edit_rename() { mv b.go z.go; }
edit_dependency() { sed -i 's|\./yes|./no|' go.mod; }
