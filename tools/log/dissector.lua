
-- What follows is the same for every version; offsets, sizes, numbers and names are in the tables above.

local quorate = Proto("quorate", "Quorate")

local makers = { [1] = ProtoField.uint8, [2] = ProtoField.uint16, [4] = ProtoField.uint32, [8] = ProtoField.uint64 }
local fields, list = {}, {}

local function define(layout, name, size, form)
  local abbreviation = layout == "datagram" and "quorate." .. name or "quorate." .. layout .. "." .. name
  local title = name:gsub("_", " ")
  local made
  if makers[size] then
    made = makers[size](abbreviation, title, form == "hex" and base.HEX or base.DEC, names[form])
  elseif size == "text" then
    made = ProtoField.string(abbreviation, title)
  elseif size == "time" then
    made = ProtoField.absolute_time(abbreviation, title, base.UTC)
  else
    made = ProtoField.bytes(abbreviation, title)
  end
  fields[layout .. "." .. name] = made
  list[#list + 1] = made
end

-- Bytes that are shown as text.
local texts = { ["member.data"] = true, ["member.control"] = true, ["member.catch_up"] = true, ["member.name"] = true }

for layout, rows in pairs(layouts) do
  for _, row in ipairs(rows) do
    define(layout, row[1], texts[layout .. "." .. row[1]] and "text" or row[3], row[4])
  end
end
define("datagram", "tag", constants.tag_bytes, "hex")
define("frame", "position", 8)
define("frame", "time", "time")
define("frame", "body", "bytes")
define("frame", "part", "bytes")
define("command", "bytes", "bytes")
define("session_open", "name", "text")
define("request", "payload", "bytes")
define("answer", "payload", "bytes")
define("hello", "name", "text")
define("redirect", "leader", "text")
define("local_query", "question", "bytes")
define("local_answer", "reply", "bytes")
quorate.fields = list

local odd = ProtoExpert.new("quorate.odd", "Protocol violation", expert.group.MALFORMED, expert.severity.ERROR)
quorate.experts = { odd }

-- An integer of the bytes, exact up to 2^53: positions, lengths, numbers of kinds.
local function number(tvb, at, size)
  if size == 8 then return tvb(at, 8):le_uint64():tonumber() end
  return tvb(at, size):le_uint()
end

local function value(tvb, layout, name, at)
  local row = layouts[layout][name]
  return number(tvb, at + row[2], row[3])
end

local function flagged(flags, flag) return math.floor(flags / flag) % 2 == 1 end

local function text(tvb, at, length)
  return length > 0 and tvb(at, length):string() or ""
end

-- Adds what lies there as this layout; returns where it ends, or nothing if it does not fit.
local function add(tree, layout, tvb, at)
  local rows = layouts[layout]
  if at + rows.bytes > tvb:len() then
    tree:add_proto_expert_info(odd, "too short for " .. layout)
    return nil
  end
  for _, row in ipairs(rows) do
    if not row[1]:find("^reserved") and not texts[layout .. "." .. row[1]] then
      local range, field = tvb(at + row[2], row[3]), fields[layout .. "." .. row[1]]
      if makers[row[3]] then tree:add_le(field, range) else tree:add(field, range) end
    end
  end
  return at + rows.bytes
end

local function add_bytes(tree, field, tvb, at, to)
  if to > at then tree:add(fields[field], tvb(at, to - at)) end
end

-- The payloads of entries, by the names of their kinds: from `at` to `to`.
local payloads = {}

payloads["term-start"] = function(tree, tvb, at) add(tree, "term_start", tvb, at) end
payloads["session-close"] = function(tree, tvb, at) add(tree, "session_close", tvb, at) end
payloads["timer"] = function(tree, tvb, at) add(tree, "timer", tvb, at) end
payloads["event-cursor"] = function(tree, tvb, at) add(tree, "event_cursor", tvb, at) end
payloads["group-setting"] = function(tree, tvb, at) add(tree, "group_setting", tvb, at) end
payloads["location"] = function(tree, tvb, at) add(tree, "location", tvb, at) end
payloads["session-open"] = function(tree, tvb, at, to)
  at = add(tree, "session_open", tvb, at)
  if at then tree:add(fields["session_open.name"], tvb(at, to - at), text(tvb, at, to - at)) end
end
payloads["command"] = function(tree, tvb, at, to)
  at = add(tree, "command", tvb, at)
  if at then add_bytes(tree, "command.bytes", tvb, at, to) end
end
payloads["command-batch"] = function(tree, tvb, at, to)
  at = add(tree, "command", tvb, at)
  while at and at < to do
    local length = at + 4 <= to and number(tvb, at, 4)
    if not length or at + 4 + length > to then
      return tree:add_proto_expert_info(odd, "the lengths of a batch do not add up")
    end
    add_bytes(tree, "command.bytes", tvb, at + 4, at + 4 + length)
    at = at + 4 + length
  end
end
-- After a prefix of zeros, each command has a length and a prefix of its own.
local function mixed_run(tree, tvb, at, to)
  at = at + layouts.command.bytes
  while at < to do
    local length = at + 4 <= to and number(tvb, at, 4)
    if not length or length < layouts.command.bytes or at + 4 + length > to then
      return tree:add_proto_expert_info(odd, "the lengths of a run do not add up")
    end
    payloads["command"](tree, tvb, at + 4, at + 4 + length)
    at = at + 4 + length
  end
end
-- IPv4 addresses are mapped into IPv6 ones.
local function address(tvb, at)
  local port = value(tvb, "address", "port", at)
  if tvb(at, 12):bytes():tohex() == "00000000000000000000FFFF" then
    return tostring(tvb(at + 12, 4):ipv4()) .. ":" .. port
  end
  return "[" .. tostring(tvb(at, 16):ipv6()) .. "]:" .. port
end

payloads["membership"] = function(tree, tvb, at, to)
  while at and at < to do
    local start = at
    at = add(tree, "member", tvb, at)
    if not at then return end
    for _, part in ipairs({ "data", "control", "catch_up" }) do
      local row = layouts.member[part]
      tree:add(fields["member." .. part], tvb(start + row[2], row[3]), address(tvb, start + row[2]))
    end
    local name = layouts.member.name
    local length = math.min(value(tvb, "member", "name_length", start), name[3])
    tree:add(fields["member.name"], tvb(start + name[2], length), text(tvb, start + name[2], length))
  end
end

-- What a stream consists of: entries of the log, or messages of a lane. `span`: bytes from one to the next in the stream;
-- `plausible`: whether one may begin there, for a capture that begins in the middle.
local function aligned(length, to) return math.ceil(length / to) * to end

local log = { title = "Frame", header = layouts.frame.bytes, step = constants.frame_alignment }

function log.span(tvb, at)
  -- The zeros behind the header of padding are not sent.
  if names["frame.kind"][value(tvb, "frame", "kind", at)] == "padding" then return log.header end
  return log.after(tvb, at)
end

-- Bytes from one to the next in the log.
function log.after(tvb, at) return aligned(value(tvb, "frame", "length", at), log.step) end

function log.is_mixed_run(tvb, at)
  return value(tvb, "frame", "flags", at) > 0 and value(tvb, "frame", "version", at) == constants.mixed_run_version
end

function log.plausible(tvb, at)
  local length = value(tvb, "frame", "length", at)
  local kind = names["frame.kind"][value(tvb, "frame", "kind", at)]
  return kind and (kind == "command" or value(tvb, "frame", "flags", at) == 0)
    and (value(tvb, "frame", "version", at) == constants.frame_version or log.is_mixed_run(tvb, at))
    and length >= log.header and length <= constants.frame_bytes_max
end

function log.show(tree, tvb, at, position)
  local kind = names["frame.kind"][value(tvb, "frame", "kind", at)] or "unknown"
  local length = value(tvb, "frame", "length", at)
  if kind == "padding" then length = log.header end
  local sub = tree:add(quorate, tvb(at, length), "Frame at " .. position .. ": " .. kind)
  sub:add(fields["frame.position"], tvb(at, log.header), UInt64.new(position % 2^32, math.floor(position / 2^32)))
  add(sub, "frame", tvb, at)
  local time = tvb(at + layouts.frame.timestamp[2], 8)
  local ns = time:le_uint64()
  local second = UInt64.new(1000000000)
  sub:add(fields["frame.time"], time, NSTime.new((ns / second):tonumber(), (ns % second):tonumber()))
  -- A run of commands is laid out like a batch.
  local show = payloads[value(tvb, "frame", "flags", at) > 0 and "command-batch" or kind]
  if log.is_mixed_run(tvb, at) then show = mixed_run end
  if show then
    show(sub, tvb, at + log.header, at + length)
  elseif kind == "unknown" then
    sub:add_proto_expert_info(odd, "unknown entry kind")
  else
    add_bytes(sub, "frame.body", tvb, at + log.header, at + length)
  end
end

local function lane(layout, kind)
  local one = { title = layout, header = layouts[layout].bytes, step = constants.lane_alignment }
  function one.span(tvb, at) return aligned(value(tvb, layout, "length", at), one.step) end
  one.after = one.span
  function one.plausible(tvb, at)
    local length = value(tvb, layout, "length", at)
    return names[layout .. "." .. kind][value(tvb, layout, kind, at)] and length >= one.header
      and length <= constants.lane_message_bytes_max
  end
  function one.show(tree, tvb, at)
    local length = value(tvb, layout, "length", at)
    local what = names[layout .. "." .. kind][value(tvb, layout, kind, at)]
    local sub = tree:add(quorate, tvb(at, length), layout .. ": " .. (what or "unknown"))
    add(sub, layout, tvb, at)
    if not what then sub:add_proto_expert_info(odd, "unknown message kind") end
    add_bytes(sub, layout .. ".payload", tvb, at + one.header, at + length)
  end
  return one
end

local requests, answers = lane("request", "kind"), lane("answer", "outcome")

-- What is unfinished at the end of a datagram, by stream and position: { before = …, data = bytes, have = count, need = count }.
-- A datagram that begins there goes on with it, whenever and how often it comes.
local unfinished = {}
-- The same by packet, for when it is looked at again.
local begins = {}

function quorate.init() unfinished, begins = {}, {} end

local function join(part)
  local all = {}
  while part do
    table.insert(all, 1, part.data)
    part = part.before
  end
  return table.concat(all)
end

-- Where the first one begins, if nothing is known of what was before.
local function first(what, tvb, at, position)
  local skip = (what.step - position % what.step) % what.step
  while at + skip + what.header <= tvb:len() do
    if what.plausible(tvb, at + skip) then return skip end
    skip = skip + what.step
  end
end

-- Shows the entries or messages in `tvb` from `at` on, which stand at `position` of the stream `key`.
local function records(what, key, tvb, at, position, pinfo, tree)
  local stream = unfinished[key] or {}
  unfinished[key] = stream
  local packet = pinfo.number .. ":" .. position
  if not pinfo.visited then begins[packet] = stream[position] end
  local before = begins[packet]
  local to = tvb:len()
  local stop = position + to - at
  if before and before.have > 0 then
    local have = before.have + to - at
    if before.need and have < before.need then
      tree:add(fields["frame.part"], tvb(at, to - at)):append_text(" (goes on behind this datagram)")
      stream[stop] = { before = before, data = tvb:raw(at, to - at), have = have, need = before.need }
      return 0
    end
    position = position - before.have
    tvb = ByteArray.new(join(before) .. tvb:raw(at, to - at), true):tvb("Reassembled")
    at, to = 0, tvb:len()
  elseif not before and position > 0 then
    local skip = first(what, tvb, at, position)
    if skip ~= 0 then
      local last = at + (skip or to - at)
      tree:add(fields["frame.part"], tvb(at, last - at)):append_text(" (its beginning was not captured)")
    end
    if not skip then return 0 end
    at, position = at + skip, position + skip
  end
  local count = 0
  while at < to do
    local need = at + what.header <= to and what.span(tvb, at) or nil
    if need and need < what.header then
      tree:add_proto_expert_info(odd, "invalid length: " .. need .. " bytes")
      return count
    end
    if not need or at + need > to then
      tree:add(fields["frame.part"], tvb(at, to - at)):append_text(" (goes on behind this datagram)")
      stream[stop] = { data = tvb:raw(at, to - at), have = to - at, need = need }
      return count
    end
    what.show(tree, tvb, at, position)
    count = count + 1
    at, position = at + need, position + what.after(tvb, at)
  end
  stream[position] = { data = "", have = 0 }
  return count
end

-- The bodies of datagrams, by the names of their kinds; `at`: where they begin, behind the lane's header.
local bodies = {}

local function plain(layout)
  return function(tree, tvb, at) add(tree, layout, tvb, at) end
end

local function with(layout, field, convert)
  return function(tree, tvb, at)
    at = add(tree, layout, tvb, at)
    if at and at < tvb:len() then
      local range = tvb(at)
      if convert then tree:add(fields[field], range, range:string()) else tree:add(fields[field], range) end
    end
  end
end

bodies.Status = plain("status")
bodies.MatchRequest = plain("match_request")
bodies.MatchAnswer = plain("match_answer")
bodies.Welcome = plain("welcome")
bodies.Refuse = plain("refuse")
bodies.CommitQuestion = plain("commit_question")
bodies.CommitAnswer = plain("commit_answer")
bodies.Hello = with("hello", "hello.name", true)
bodies.LocalQuery = with("local_query", "local_query.question")
bodies.LocalAnswer = with("local_answer", "local_answer.reply")
bodies.Heartbeat = function() end
bodies.Gone = function() end
bodies.Nak = function(tree, tvb, at)
  while at and at < tvb:len() do at = add(tree, "nak", tvb, at) end
end
bodies.Redirect = function(tree, tvb, at)
  local leader = at < tvb:len() and tvb(at):string() or "not known"
  tree:add(fields["redirect.leader"], tvb(at), leader)
end
bodies.Data = function(tree, tvb, at, pinfo, position, session)
  local group = tostring(tvb(layouts.datagram.group[2], 8))
  if not session then return records(log, group, tvb, at, position, pinfo, tree) end
  local client = value(tvb, "datagram", "node", 0) == constants.node_none
  return records(client and requests or answers, session .. tostring(client), tvb, at, position, pinfo, tree)
end

-- One datagram of the stream, which is all of `tvb`. Returns what it is in a few words.
local function datagram(tvb, pinfo, tree)
  local sub = tree:add(quorate, tvb())
  local at = add(sub, "datagram", tvb, 0)
  local kind = names["datagram.kind"][value(tvb, "datagram", "kind", 0)]
  local position = value(tvb, "datagram", "position", 0)
  local flags = value(tvb, "datagram", "flags", 0)
  sub:append_text(", " .. (kind or "unknown"))
  if not kind then
    sub:add_proto_expert_info(odd, "unknown datagram kind")
    return "unknown"
  end
  if value(tvb, "datagram", "key_id", 0) ~= 0 then
    local body = tvb:len() - constants.tag_bytes
    if body < at then
      sub:add_proto_expert_info(odd, "too short for its MAC")
      return kind
    end
    sub:add_le(fields["datagram.tag"], tvb(body, constants.tag_bytes))
    tvb = tvb(0, body):tvb()
  end
  local session
  if flagged(flags, constants.flag_lane) then
    session = at + layouts.lane.bytes <= tvb:len() and tostring(tvb(at, layouts.lane.bytes))
    at = add(sub, "lane", tvb, at)
  end
  if not at then return kind end
  local count = bodies[kind](sub, tvb, at, pinfo, position, session)
  local words = (session and "Lane " or "") .. kind .. " " .. position
  return count and words .. ", " .. count .. (session and " messages" or " frames") or words
end

-- A capture on the sending host may hold several datagrams in one packet, as they were handed to the network card: all of
-- one length but for the last. Returns that length.
local function stride(tvb)
  local raw, same, header = tvb:raw(), layouts.datagram.group[2], layouts.datagram.bytes
  local magic, group = raw:sub(1, 3), raw:sub(same + 1, same + 8)
  -- Commands and checksums can hold the magic, too.
  local function begins_at(at)
    return at + header <= #raw and raw:sub(at + 1, at + 3) == magic and raw:sub(at + same + 1, at + same + 8) == group
  end
  local found = raw:find(magic, header + 1, true)
  while found do
    local length, at = found - 1, found - 1
    while begins_at(at) do at = at + length end
    if at >= #raw then return length end
    found = raw:find(magic, found + 1, true)
  end
  return #raw
end

function quorate.dissector(tvb, pinfo, tree)
  local magic = tvb:len() >= 2 and tvb(0, 2):string()
  if magic == constants.control_magic and tvb:len() >= layouts.control.bytes then
    local sub = tree:add(quorate, tvb())
    local behind = add(sub, "control", tvb, 0)
    if behind < tvb:len() then add(sub, "control_tag", tvb, behind) end
    local kind = names["control.kind"][value(tvb, "control", "kind", 0)]
    if not kind then sub:add_proto_expert_info(odd, "unknown control datagram kind") end
    sub:append_text(", " .. (kind or "unknown"))
    pinfo.cols.protocol, pinfo.cols.info = "Quorate", "Control " .. (kind or "unknown")
    return tvb:len()
  end
  if magic ~= constants.datagram_magic or tvb:len() < layouts.datagram.bytes then return 0 end
  pinfo.cols.protocol = "Quorate"
  local length, at, words = stride(tvb), 0, {}
  while at < tvb:len() do
    words[#words + 1] = datagram(tvb(at, math.min(length, tvb:len() - at)):tvb(), pinfo, tree)
    at = at + length
  end
  pinfo.cols.info = table.concat(words, "; ")
  return tvb:len()
end

quorate:register_heuristic("udp", function(tvb, pinfo, tree)
  if tvb:len() < 3 then return false end
  local magic, version = tvb(0, 2):string(), tvb(2, 1):uint()
  local ours = magic == constants.datagram_magic and version == constants.datagram_version
    or magic == constants.control_magic and version == constants.control_version
  return ours and quorate.dissector(tvb, pinfo, tree) > 0
end)
