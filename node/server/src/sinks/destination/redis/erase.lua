-- Deletes what sinks have written for one entity before its erasure. Returns 1 if there was anything, else 0.
-- ARGV[1]: the stamp of the erasure, or nothing to delete nothing. ARGV[2]: the number of sinks.
-- For each sink, an argument follows with the number of its names, of which the first is that of its guard.
-- The names after those of the last sink are the ones that earlier definitions of the sinks had.
-- Feast's layout: KEYS[1] is the hash, and the names are its fields, which follow in ARGV.
-- Plain layout: the names are KEYS.
local stamp, sinks = tonumber(ARGV[1]), tonumber(ARGV[2])
local is_hash = #ARGV > 2 + sinks
local names, first = KEYS, 1
if is_hash then names, first = ARGV, 3 + sinks end

-- A key of another type is not from a sink.
local function read(name)
  local value
  if is_hash then value = redis.pcall('HGET', KEYS[1], name) else value = redis.pcall('GET', name) end
  if type(value) ~= 'table' then return value end
  if not string.find(value.err, 'WRONGTYPE') then error(value) end
end

-- Sinks can share a name, which stays if one of them has written it since the erasure.
local is_kept, at = {}, first
for sink = 1, sinks do
  local count = tonumber(ARGV[2 + sink])
  local known = tonumber(string.match(read(names[at]) or '', '^%x+:%d+:%d+:(%d+)$') or 0)
  if stamp and known >= stamp then
    for name = at, at + count - 1 do is_kept[names[name]] = true end
  end
  at = at + count
end

local found = 0
for index = first, #names do
  local name = names[index]
  if not is_kept[name] and read(name) then
    found = 1
    if stamp and is_hash then redis.call('HDEL', KEYS[1], name) elseif stamp then redis.call('DEL', name) end
  end
end
return found
