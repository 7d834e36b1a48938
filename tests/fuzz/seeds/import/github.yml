on: {push: {branches: [main]}, pull_request: }
env: {A: a, B: "${{ env.A }}${{ format('{0}', env.A) }}"}
jobs:
  test:
    if: github.event_name == 'push' || !cancelled()
    runs-on: ${{ matrix.os }}
    strategy:
      matrix: {os: [ubuntu], node: [20, 22], include: [{node: 22, x: y}], exclude: [{node: 20}]}
    services: {db: {image: postgres, ports: [5432], options: --health-cmd pg_isready}}
    steps:
    - uses: actions/checkout@v4
    - uses: actions/setup-node@v4
      with: {node-version: "${{ matrix.node }}"}
    - id: s
      run: echo "${{ join(fromJSON('[1]'), secrets.T) }}" '${{ vars.V }}'
    - uses: actions/upload-artifact@v4
      with: {name: out, path: dist/**, retention-days: 3}
  later: {needs: test, container: alpine, steps: [{run: make, shell: bash, working-directory: x}]}
