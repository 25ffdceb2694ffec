import { expect, test } from "vitest";
import { hueOf } from "../../src/react/components/avatar.tsx";

test.each(["", "user", "acme.u-10"])("consecutive ids after %j get distant colours", prefix => {
  for (let number = 10; number < 99; number++) {
    const degrees = Math.abs(hueOf(prefix + number) - hueOf(prefix + (number + 1)));
    expect(Math.min(degrees, 360 - degrees)).toBeGreaterThan(60);
  }
});
