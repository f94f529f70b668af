-- Writes one entity, unless a later evaluation of the same cluster was written before.
-- ARGV[1]: CLUSTER:EPOCH:SEQUENCE. ARGV[2]: time to live in milliseconds, or 0.
-- Feast's layout: KEYS[1] is the hash, ARGV[3] the field of the guard, and fields and values follow.
-- Plain layout: KEYS[1] is the guard. Each other key has an argument: `=` and its value, or nothing to delete it.
local is_hash = #KEYS == 1
local stored
if is_hash then stored = redis.call('HGET', KEYS[1], ARGV[3]) else stored = redis.call('GET', KEYS[1]) end

local function parse(version)
  local cluster, epoch, sequence = string.match(version or '', '^(%x+):(%d+):(%d+)$')
  return cluster, tonumber(epoch), tonumber(sequence)
end
local cluster, epoch, sequence = parse(ARGV[1])
local old_cluster, old_epoch, old_sequence = parse(stored)
if cluster == old_cluster and (epoch < old_epoch or epoch == old_epoch and sequence < old_sequence) then return end

if is_hash then
  redis.call('HSET', KEYS[1], ARGV[3], ARGV[1])
  -- In pieces, because Lua bounds the number of arguments.
  for at = 4, #ARGV, 2000 do redis.call('HSET', KEYS[1], unpack(ARGV, at, math.min(at + 1999, #ARGV))) end
else
  redis.call('SET', KEYS[1], ARGV[1])
  for at = 2, #KEYS do
    if ARGV[at + 1] == '' then redis.call('DEL', KEYS[at]) else redis.call('SET', KEYS[at], string.sub(ARGV[at + 1], 2)) end
  end
end
if ARGV[2] ~= '0' then
  for _, key in ipairs(KEYS) do redis.call('PEXPIRE', key, ARGV[2]) end
end
