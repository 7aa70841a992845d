-- Views of the exchange's fills and trades, on the tables of `quorate-export`.
-- The reports are OUCH or FIX and have no schema, so the views read the column `data`.
-- Run this in the exporter's schema: PGOPTIONS=--search_path=quorate psql -f trades.sql

-- An OUCH field. Offsets count from 0, as in the protocol's specification.
CREATE OR REPLACE FUNCTION ouch_text(data bytea, start integer, bytes integer) RETURNS text IMMUTABLE LANGUAGE sql AS $$
    SELECT rtrim(replace(encode(substring(data FROM start + 1 FOR bytes), 'escape'), '\\', '\'))
$$;

CREATE OR REPLACE FUNCTION ouch_integer(data bytea, start integer, bytes integer) RETURNS bigint STABLE LANGUAGE sql AS $$
    SELECT ('x' || lpad(encode(substring(data FROM start + 1 FOR bytes), 'hex'), 16, '0'))::bit(64)::bigint
$$;

-- A field of a FIX ExecutionReport. It is NULL for any other message.
CREATE OR REPLACE FUNCTION report_field(data bytea, tag integer) RETURNS text IMMUTABLE LANGUAGE sql AS $$
    SELECT CASE WHEN substring(data FOR 5) = '35=8\001'::bytea THEN
        nullif(split_part(split_part(replace(encode(data, 'escape'), '\\', '\'), chr(1) || tag::text || '=', 2), chr(1), 1), '')
    END
$$;

-- One row for each side of a trade.
CREATE OR REPLACE VIEW fills AS
    -- An Executed message names only the order's token. Its Accepted or Replaced message has the symbol and the side.
    SELECT ouch_integer(executed.data, 32, 8) AS trade,
           executed.entry,
           executed.time,
           substr(executed.stream, 2) AS account,
           ouch_text(accepted.data, 28, 8) AS symbol,
           ouch_text(accepted.data, 23, 1) = 'B' AS buys,
           ouch_integer(executed.data, 23, 4) AS shares,
           round(ouch_integer(executed.data, 27, 4) / 10000.0, 4) AS price
    FROM messages executed
    LEFT JOIN messages accepted
        ON accepted.stream = executed.stream
        AND substring(accepted.data FOR 1) IN ('A', 'U')
        AND substring(accepted.data FROM 10 FOR 14) = substring(executed.data FROM 10 FOR 14)
    WHERE executed.stream LIKE '@%' AND substring(executed.data FOR 1) = 'E'
UNION ALL
    -- FIX 4.2 has the trade's number in Text, and marks a drop copy with ClientID instead of CopyMsgIndicator.
    SELECT coalesce(report_field(data, 527), substring(report_field(data, 58) FROM '^Trade ([0-9]+)$'))::bigint,
           entry,
           time,
           substr(stream, 2),
           report_field(data, 55),
           report_field(data, 54) = '1',
           report_field(data, 32)::bigint,
           round(report_field(data, 31)::numeric, 4)
    FROM messages
    WHERE stream LIKE '@%' AND report_field(data, 32) <> '0'
        AND report_field(data, 797) IS NULL AND report_field(data, 109) IS NULL;

-- One row for each trade. A side is NULL while its report is missing, or if its order predates the export.
CREATE OR REPLACE VIEW trades AS
    SELECT trade,
           min(entry) AS entry,
           min(time) AS time,
           min(symbol) AS symbol,
           min(shares) AS shares,
           min(price) AS price,
           min(account) FILTER (WHERE buys) AS buyer,
           min(account) FILTER (WHERE NOT buys) AS seller
    FROM fills
    GROUP BY trade;
