-- Deletes what sinks have written for one entity before its erasure. Returns 1 if one of them had written, else 0.
-- ARGV[1]: the stamp of the erasure, or nothing to delete nothing. ARGV[2]: the number of sinks.
-- For each sink, an argument follows with the number of its names, of which the first is that of its guard.
-- The names after those of the last sink are the ones that earlier definitions of the sinks had.
-- Feast's layout: KEYS[1] is the hash, and the names are its fields, which follow in ARGV.
-- Plain layout: the names are KEYS.
local stamp, sinks = tonumber(ARGV[1]), tonumber(ARGV[2])
local is_hash = #ARGV > 2 + sinks
local names, at = KEYS, 1
if is_hash then names, at = ARGV, 3 + sinks end

local has_written, is_stale, is_kept = false, {}, {}
for sink = 1, sinks do
  local guard
  if is_hash then guard = redis.pcall('HGET', KEYS[1], names[at]) else guard = redis.pcall('GET', names[at]) end
  if type(guard) == 'table' and guard.err and not string.find(guard.err, 'WRONGTYPE') then return guard end

  local count = tonumber(ARGV[2 + sink])
  if type(guard) == 'string' then
    has_written = true
    -- Sinks can share a name, which stays if one of them has written it since the erasure.
    local known = tonumber(string.match(guard, '^%x+:%d+:%d+:(%d+)$') or 0)
    local marks = stamp and known < stamp and is_stale or is_kept
    for name = at, at + count - 1 do marks[names[name]] = true end
  end
  at = at + count
end
if not has_written then return 0 end
if not stamp then return 1 end

for name = at, #names do is_stale[names[name]] = true end
for name in pairs(is_stale) do
  if not is_kept[name] then
    if is_hash then redis.call('HDEL', KEYS[1], name) else redis.call('DEL', name) end
  end
end
return 1
