# shellcheck shell=sh
# Each part is a file in dist/. The dependency `probe` reads variables in its install script.

create() {
  mkdir src /tmp/package
  printf 'dist\nnode_modules\n.yarn\n' > .gitignore
  touch src/a.js src/b.js
  cat > package.json <<'END'
{
  "name": "app",
  "private": true,
  "scripts": {
    "build": "mkdir -p dist && cp src/*.js dist",
    "test": "node test.js"
  },
  "dependencies": {
    "ms": "2.1.3",
    "probe": "file:./probe.tgz"
  },
  "pnpm": {
    "neverBuiltDependencies": []
  },
  "dependenciesMeta": {
    "probe": {
      "built": true
    }
  }
}
END
  cat > test.js <<'END'
const fs = require("fs");
const parts = fs.readdirSync("dist").map((name) => name[0]).sort();
const dependency = fs.existsSync("node_modules/ms") ? "yes" : "no";
const flavors = fs.readFileSync("node_modules/probe/flavors", "utf8");
const state = `parts=${parts} dependency=${dependency} ${flavors}`;
if (state !== "parts=a,b dependency=yes image=plain param=plain") throw new Error(`state: ${state}`);
END
  echo '{"name": "probe", "version": "1.0.0", "scripts": {"postinstall": "sh build.sh"}}' > /tmp/package/package.json
  cat > /tmp/package/build.sh <<'END'
printf "image=${IMAGE_FLAVOR:-plain} param=$PARAM_FLAVOR" > flavors
END
  tar -czf probe.tgz -C /tmp package
  [ "$TOOL" != berry ] || printf 'nodeLinker: node-modules\nenableTelemetry: false\n' > .yarnrc.yml
  lock
  [ "$TOOL" != github ] || install -D -m 644 /dev/stdin .github/workflows/ci.yml <<'END'
on: push
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
    - uses: actions/checkout@v4
    - uses: actions/setup-node@v4
      with: {node-version: 24, cache: npm}
    - run: npm ci --no-audit
    - run: npm run build
    - run: npm test
END
}

lock() {
  case $TOOL in
    npm | github) npm install --package-lock-only --no-audit ;;
    pnpm) npx --yes pnpm@10 install --lockfile-only --store-dir /tmp/store ;;
    yarn) npx --yes yarn@1 install ;;
    berry) npx --yes --package @yarnpkg/cli-dist@4 yarn install ;;
  esac
  rm -rf node_modules .yarn
}

edit_add() { touch src/c.js; }
edit_delete() { rm src/b.js; }
edit_rename() { mv src/b.js src/z.js; }
edit_dependency() { sed -i '/"ms"/d' package.json; lock; }
