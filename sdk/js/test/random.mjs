/** Random numbers that are the same in each run. The variable SEED, a positive integer, selects others. */

/** Prints the seed, and returns a function that draws an integer from 0 to below its limit. */
export function createDraw(context) {
  let state = Number(process.env.SEED ?? 1);
  context.diagnostic(`SEED=${state}`);
  return (limit) => {
    state = (state * 48_271) % 2_147_483_647;
    return state % limit;
  };
}
