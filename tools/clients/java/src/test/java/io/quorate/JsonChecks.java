package io.quorate;

import static io.quorate.Fixture.PATIENCE;
import static io.quorate.Fixture.bytes;
import static io.quorate.Fixture.config;
import static io.quorate.Fixture.failure;
import static io.quorate.Fixture.send;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.charset.Charset;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;

class JsonChecks {
  private static final Config LEDGER =
      Config.of(Path.of(System.getProperty("ledger"))).withTimeout(PATIENCE);

  /** An account that no other test has, and that neither a double nor a long can hold. */
  private final String account = Long.toUnsignedString(-System.nanoTime());

  private String open(String balance) {
    return "{\"Open\": {\"account\": " + account + ", \"balance\": " + balance + "}}";
  }

  @Test
  void integersStayExactAndErrorsHaveNames() throws Exception {
    try (Client client = Client.connect(LEDGER)) {
      JsonClient json = client.json();
      String balance = "9007199254740993";
      failure(ServiceException.class, json.executeBatch(List.of(open("1"), open("2"))));
      assertEquals("null", json.query(account).get().text());
      Reply opened = json.executeBatch(List.of(open(balance))).get();
      assertEquals("[" + balance + "]", opened.text());
      Demand ownWrite = Demand.ANY.atLeast(opened.sequence()).waitingUpTo(PATIENCE);
      assertEquals(balance, json.queryLocal(account, ownWrite).get().text());
      ServiceException error = failure(ServiceException.class, json.execute(open("1")));
      assertEquals("Exists", error.name());
      assertEquals("{\"Exists\":" + account + "}", error.json());
    }
  }

  @Test
  void wrongValueIsRefusedWithItsPath() throws Exception {
    try (Client client = Client.connect(LEDGER);
        Client untyped = Client.connect(config())) {
      Future<?> negative = client.json().execute(open("-1"));
      assertEquals("Open.balance", failure(EncodeException.class, negative).path());
      RejectedException unknown = failure(RejectedException.class, client.execute(bytes("?")));
      assertEquals(RejectedException.UNKNOWN_MESSAGE, unknown.code());
      assertTrue(unknown.getMessage().contains("decode"), unknown.getMessage());
      failure(EncodeException.class, untyped.json().execute("1"));
      failure(QuorateException.class, untyped.schema());
    }
  }

  @Test
  void schemaConvertsForThePolledClient() throws Exception {
    try (Client client = Client.connect(LEDGER);
        PolledClient polled = PolledClient.connect(LEDGER)) {
      Schema schema = client.schema().get();
      byte[] command = schema.encode(Schema.Part.COMMAND, open("300"));
      send(() -> polled.send(command));
      assertEquals("300", schema.decode(Schema.Part.REPLY, polled.poll(PATIENCE).bytes()));
      send(() -> polled.send(command));
      Answer again = polled.poll(PATIENCE);
      assertEquals(ServiceException.CODE, again.rejection());
      assertEquals("{\"Exists\":" + account + "}", schema.decode(Schema.Part.ERROR, again.bytes()));
      assertThrows(DecodeException.class, () -> schema.decode(Schema.Part.REPLY, command));
    }
  }

  @Test
  void schemaNeedsOnlyCredential() throws Exception {
    Path file = Path.of(System.getProperty("ledger"));
    Config keyless = Config.of(file.resolveSibling("desk/client.toml")).withTimeout(PATIENCE);
    Path credential = file.resolveSibling("desk.credential");
    Schema schema = Schema.fetch(keyless.withCredentialFile(credential));
    assertEquals("7", schema.decode(Schema.Part.REPLY, new byte[] {7}));
    assertThrows(QuorateException.class, () -> Schema.fetch(config()));
  }

  /** The ledger publishes nothing, so this adds the sequencer's stream to its schema. */
  @Test
  void schemaConvertsMessagesOfDeclaredStreams() throws Exception {
    try (Client ledger = Client.connect(LEDGER);
        Client sequencer = Client.connect(config());
        Subscriber stream = Fixture.newMessages()) {
      Schema original = ledger.schema().get();
      sequencer.execute(original.encode(Schema.Part.REPLY, account)).get();
      Message message = stream.poll(PATIENCE);
      assertThrows(IllegalArgumentException.class, () -> original.decode(message));

      Charset binary = Charset.forName("ISO-8859-1");
      byte[] answer = ledger.submit(Native.SCHEMA, new byte[0], false, Demand.ANY).get().bytes();
      String declared =
          new String(answer, binary).replace("\"streams\":{", "\"streams\":{\"commands\":\"u64\"");
      assertEquals(account, new Schema(declared.getBytes(binary)).decode(message));
    }
  }
}
