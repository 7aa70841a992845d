"""The program `quorate-export`, which copies output streams into PostgreSQL. It has no Python interface."""
