/** Tests that run for each way of making calls. */
import { after, test } from "node:test";
import { GROUP, WukongClient } from "wukong-im-client";
import { api } from "./setup.mjs";
import { createClient, group, untilSynced } from "./ways.mjs";

const clients = [];
after(() => {
  for (const client of clients) {
    client.stop();
  }
});

/** Defines a test for each way. It gets the group `team` of the new users `ann` and `ben`. */
export function scenario(title, ways, body) {
  for (const way of ways) {
    test(`${title} (${way})`, async () => {
      const suffix = WukongClient.newNumber().slice(0, 8);
      const [ann, ben, id] = ["ann", "ben", "team"].map((name) => `${name}-${suffix}`);
      const team = group(id);
      const create = async (uid, options) => {
        const client = await createClient(way, uid, options);
        clients.push(client);
        return client;
      };
      const logIn = async (uid, options) => {
        const client = await create(uid, options);
        await untilSynced(client, () => client.start());
        return client;
      };
      await api.channel({ ...team, subscribers: [ann, ben] });
      await body({ way, ann, ben, team, create, logIn, teamOf: (client) => client.chat(id, GROUP) });
    });
  }
}
