# shellcheck shell=sh
# Each part is a source file. The build generates a header from variables and from the dependency,
# and does not declare these inputs.

create() {
  mkdir src vendor
  echo '#define DEPENDENCY "yes"' > vendor/probe.h
  cat > src/a.c <<'END'
extern char parts[];
__attribute__((constructor)) static void add(void) { parts[(int)__FILE_NAME__[0]] = 1; }
END
  cp src/a.c src/b.c
  cat > generate.sh <<'END'
cat "$(dirname "$0")/vendor/probe.h"
echo "#define FLAVORS \"image=${IMAGE_FLAVOR:-plain} param=$PARAM_FLAVOR\""
END
  cat > state.c <<'END'
#include <stdio.h>
#include <string.h>
#include "generated.h"
char parts[128];
int main(void) {
  char state[200] = "parts=";
  for (int part = 'a'; part <= 'z'; part++)
    if (parts[part]) sprintf(state + strlen(state), "%c,", part);
  strcpy(state + strlen(state) - 1, " dependency=" DEPENDENCY " " FLAVORS);
  printf("state: %s\n", state);
  return strcmp(state, "parts=a,b dependency=yes image=plain param=plain") != 0;
}
END
  "create_$TOOL"
}

create_make() {
  cat > Makefile <<'END'
state: generated.h state.c $(wildcard src/*.c)
	cc -o state state.c src/*.c
generated.h:
	sh generate.sh > $@
check: state
	./state
END
}

create_autotools() {
  create_make
  mv Makefile Makefile.in
  printf 'AC_INIT([app], [1.0])\nAC_CONFIG_FILES([Makefile])\nAC_OUTPUT\n' > configure.ac
}

create_cmake() {
  cat > CMakeLists.txt <<'END'
cmake_minimum_required(VERSION 3.20)
project(app C)
file(GLOB parts src/*.c)
add_custom_command(OUTPUT generated.h COMMAND sh ${CMAKE_SOURCE_DIR}/generate.sh > generated.h)
include_directories(${CMAKE_BINARY_DIR})
add_executable(state state.c generated.h ${parts})
enable_testing()
add_test(state state)
END
}

create_meson() {
  cat > meson.build <<'END'
project('app', 'c')
parts = run_command('sh', '-c', 'ls src/*.c', check: true).stdout().split()
header = custom_target(output: 'generated.h', command: ['sh', files('generate.sh')], capture: true)
test('state', executable('state', 'state.c', header, parts))
END
}

edit_add() { cp src/a.c src/c.c; }
edit_delete() { rm src/b.c; }
edit_rename() { mv src/b.c src/z.c; }
edit_dependency() { sed -i s/yes/no/ vendor/probe.h; }
