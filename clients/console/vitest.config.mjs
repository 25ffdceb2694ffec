// One file runs at a time, because each has a cluster and a browser.
export default {
  test: {
    fileParallelism: false,
    testTimeout: 90_000,
    hookTimeout: 90_000,
    expect: { poll: { timeout: 30_000 } },
  },
};
