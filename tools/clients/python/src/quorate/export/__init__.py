"""The program `quorate-export`, which copies output streams into PostgreSQL or Kafka. It has no Python interface."""
