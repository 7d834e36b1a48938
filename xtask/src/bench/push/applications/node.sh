# shellcheck shell=sh
# Creates a web service in TypeScript with at least 100 dependencies.

mkdir src test
printf 'dist\nnode_modules\n' > .gitignore
cat > package.json <<'END'
{
  "name": "app",
  "private": true,
  "scripts": {"build": "tsc", "test": "mocha"},
  "dependencies": {"express": "4.21.2"},
  "devDependencies": {"mocha": "10.8.2", "typescript": "5.9.3"}
}
END
echo '{"compilerOptions": {"outDir": "dist", "module": "commonjs", "lib": ["es2022"], "skipLibCheck": true}}' > tsconfig.json
cat > src/app.ts <<'END'
import express = require("express");
export const app = express().get("/:name", (request, response) => response.send(`Hello, ${request.params.name}`));
END
cat > test/app.js <<'END'
const assert = require("assert");
const { app } = require("../dist/app.js");
it("greets", async () => {
  const server = app.listen(0, "127.0.0.1").unref();
  await require("events").once(server, "listening");
  const response = await fetch(`http://127.0.0.1:${server.address().port}/you`);
  assert.equal(await response.text(), "Hello, you");
  server.close();
}).timeout(60000);
END
npm install --package-lock-only --no-audit
npm ls --package-lock-only --all --parseable --omit optional | grep node_modules > dependencies.txt
