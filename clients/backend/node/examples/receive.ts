import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { WebhookError, WebhookVerifier } from "@carillon/backend";

const verifier = new WebhookVerifier(process.env.CARILLON_WEBHOOK_SECRET!);
createServer(async (request, response) => {
  try {
    for (const { event } of verifier.events(await buffer(request), request.headers)) {
      if (event.case === "messageCreated" && event.value.body.case === "content") {
        console.log(event.value.body.value.text);
      }
    }
  } catch (error) {
    response.statusCode = error instanceof WebhookError ? 401 : 500;
  }
  response.end();
}).listen(Number(process.env.PORT), "127.0.0.1");
